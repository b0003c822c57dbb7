// The API definitions of Kubernetes and its common extensions, downloaded as Go modules from the module proxy.
import { execFileSync } from "node:child_process";
import { join } from "node:path";

const CUSTOM = [
  ["github.com/prometheus-operator/prometheus-operator@v0.93.0", "example/prometheus-operator-crd/monitoring.coreos.com_", ["podmonitors", "servicemonitors", "prometheusrules"]],
  ["github.com/cert-manager/cert-manager@v1.21.3", "deploy/crds/cert-manager.io_", ["certificates", "issuers"]],
  ["sigs.k8s.io/gateway-api@v1.6.3", "config/crd/standard/gateway.networking.k8s.io_", ["httproutes", "grpcroutes", "backendtlspolicies"]],
  ["github.com/kedacore/keda/v2@v2.21.0", "config/crd/bases/keda.sh_", ["scaledobjects"]],
];

export function moduleDir(module) {
  // Runs outside of any module, because its go.mod would affect the result.
  const answer = execFileSync("go", ["mod", "download", "-json", module], { cwd: "/", encoding: "utf8" });
  return JSON.parse(answer).Dir;
}

/** The files of all CustomResourceDefinitions for which the chart has objects. */
export const definitions = () => CUSTOM.flatMap(([module, prefix, names]) => names.map((name) => join(moduleDir(module), `${prefix}${name}.yaml`)));
