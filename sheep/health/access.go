package health

import (
	"slices"

	"sheepdog/sheep/report"
)

// access names the first open node that other machines can reach. That does not lower the
// level, because the operator may have chosen it.
func (r *Report) access(all []answer) {
	if i := slices.IndexFunc(all, func(a answer) bool { return a.access.Open && a.access.Public }); i >= 0 {
		r.find(OK, "%s", report.OpenWarning(all[i].node.Addr))
	}
}
