// Analyses a PromQL expression.
import { parser } from "@prometheus-io/lezer-promql";

/**
 * @param {string} expr
 * @returns {{ selectors: { text: string, metric: string, labels: string[] }[], groupings: { labels: string[], selectors: string[] }[], filters: boolean }}
 *   the selected series; the labels that it groups or joins by, each with the metrics that need them; whether it can drop series by comparing their values
 */
export function read(expr) {
  const text = (node) => expr.slice(node.from, node.to);
  const all = (node, name) => {
    const found = [];
    node.cursor().iterate((inner) => { if (inner.name === name) found.push(inner.node); });
    return found;
  };
  const tree = parser.parse(expr).topNode;
  if (all(tree, "⚠").length > 0) throw new Error(`invalid PromQL: ${expr}`);
  const selector = (node) => ({
    text: text(node),
    metric: text(node.getChild("Identifier")),
    labels: all(node, "LabelName").map(text),
  });
  const selectors = all(tree, "VectorSelector").map(selector);
  const groupings = all(tree, "GroupingLabels").map((node) => ({
    labels: all(node, "LabelName").map(text),
    // The aggregation or operator to which the labels belong.
    selectors: all(node.parent.parent, "VectorSelector").map((inner) => selector(inner).metric),
  }));
  const filters = ["Eql", "Neq", "Gtr", "Gte", "Lss", "Lte", "EqlC", "Unless", "And"].some((name) => all(tree, name).length > 0);
  return { selectors, groupings, filters };
}
