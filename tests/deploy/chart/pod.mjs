// Resolves the volumes and environment variables of a pod.

function pick(data, items = Object.keys(data).map((key) => ({ key, path: key }))) {
  return items.map(({ key, path }) => {
    if (!(key in data)) throw new Error(`there is no ${key}`);
    return [path, data[key]];
  });
}

export class Pod {
  /**
   * `read(kind, name)` returns the contents of a ConfigMap or a Secret by key. `token(seconds)` returns a token for the pod's service account. All
   * methods throw if something is missing.
   */
  constructor({ metadata, address }, { read, token }) {
    Object.assign(this, { metadata, address, read, token });
  }

  #field({ fieldPath }) {
    const { name, namespace, labels } = this.metadata;
    const label = /^metadata\.labels\['(.+)'\]$/.exec(fieldPath);
    if (label) return labels[label[1]] ?? "";
    return { "metadata.name": name, "metadata.namespace": namespace, "status.podIP": this.address }[fieldPath];
  }

  /** The files of a volume, or of a part of it, as pairs of path and content. */
  async files({ configMap, secret, projected, serviceAccountToken, downwardAPI }) {
    if (configMap) return pick(await this.read("ConfigMap", configMap.name), configMap.items);
    if (secret) return pick(await this.read("Secret", secret.name ?? secret.secretName), secret.items);
    if (projected) return (await Promise.all(projected.sources.map((source) => this.files(source)))).flat();
    if (downwardAPI) return downwardAPI.items.map(({ path, fieldRef }) => [path, this.#field(fieldRef)]);
    return serviceAccountToken ? [[serviceAccountToken.path, await this.token(serviceAccountToken.expirationSeconds)]] : [];
  }

  /** The environment variables of a container. */
  async variables(env = []) {
    const value = async ({ value = "", valueFrom }) => {
      if (!valueFrom) return value;
      if (valueFrom.fieldRef) return this.#field(valueFrom.fieldRef);
      const { name, key } = valueFrom.secretKeyRef;
      return `${pick(await this.read("Secret", name), [{ key }])[0][1]}`;
    };
    return Object.fromEntries(await Promise.all(env.map(async (entry) => [entry.name, await value(entry)])));
  }
}
