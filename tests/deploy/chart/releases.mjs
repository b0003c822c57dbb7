// The oldest version of Kubernetes that the chart supports, and the newest one that it is tested with.
export const RELEASES = ["v1.30.14", "v1.37.3"];
