package health

import (
	"slices"

	"sheepdog/sheep/rpc/report"
)

// access names the first open node that other machines can reach. That does not lower the
// level, because the operator may have chosen it. It also names the sources that a node
// refuses.
func (r *Report) access(all []answer) {
	if i := slices.IndexFunc(all, func(a answer) bool { return a.access.Open && a.access.Public }); i >= 0 {
		r.find(OK, "%s", report.OpenWarning(all[i].node.Addr))
	}
	for _, a := range all {
		for _, f := range a.access.Refusals {
			r.find(Degraded, "node %v has refused %d %s connections of %s, which has its share of them: close some there, or see Shares in docs/guides/security.md",
				a.node, f.Count, f.Door, f.Source)
		}
	}
}
