package tenancy

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
)

// CheckName returns an error unless a change may use the name of a volume. It accepts "".
//
// Each change makes the checks of this file itself. A door may call them earlier, to name the
// field of a request.
func (s *Scope) CheckName(name string) error {
	return checkText("name", name, admin.MaxName-len(s.Space().Full("x"))+1)
}

// CheckTag returns an error unless a new snapshot may have the tag.
func CheckTag(tag string) error {
	switch {
	case tag == "":
		return admin.Refuse(admin.Invalid, "The snapshot needs a tag")
	case admin.IsSnapshotID(tag):
		return admin.Refuse(admin.Invalid, "Invalid tag: a number would read as the id of a snapshot")
	}
	return checkText("tag", tag, admin.MaxName)
}

// checkText refuses what JSON would alter, or a terminal would obey.
func checkText(what, text string, most int) error {
	if len(text) > most || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
		return admin.Refuse(admin.Invalid, "Invalid %s: use at most %d bytes of UTF-8 without control characters", what, most)
	}
	return nil
}

// reservedPrefixes begin the keys of the labels in which programs keep their state: the EBS door,
// the CSI driver, and mirrors and schedules.
var reservedPrefixes = []string{"aws:", "csi/", "sheepdog/"}

// Owning returns a scope that may also change the reserved labels whose keys have the prefix.
// Its caller keeps the client from choosing such keys.
func (s *Scope) Owning(prefix string) *Scope {
	owner := *s
	owner.owned = prefix
	return &owner
}

// CheckLabels returns an error if a label to set, or a key to remove, is reserved.
func (s *Scope) CheckLabels(set sheep.Labels, remove ...string) error {
	keys := slices.Clone(remove)
	for key := range set.All() {
		keys = append(keys, key)
	}
	for _, key := range keys {
		for _, prefix := range reservedPrefixes {
			if prefix != s.owned && strings.HasPrefix(strings.ToLower(key), prefix) {
				return admin.Refuse(admin.Invalid, "The key %q of a label begins with %q, which is reserved: choose another one", key, prefix)
			}
		}
	}
	return nil
}

// checkLayout keeps a tenant to the cluster's defaults. A quota counts the sizes of volumes. More
// copies or larger objects would take space beyond it, and a class would take the scarce drives.
func (s *Scope) checkLayout(p sheep.Policy, class sheep.Class, shift uint8) error {
	if s.Tenant != "" && (p != sheep.Policy{} || class != "" || shift != 0) {
		return refuseFor(ErrForbidden, admin.Denied, "A tenant cannot choose the redundancy, the class or the size of objects: leave them out")
	}
	return nil
}
