package tenancy

import (
	"crypto/x509"
	"fmt"
	"regexp"
	"strings"

	"sheepdog/sheep/admin"
)

// A Space is the name space of the tenant with this name. The empty Space is the whole cluster.
type Space string

// Of returns the tenant in whose space the name of a volume lies, or "". The tenant need not exist.
func Of(volume string) string {
	if tenant, rest, _ := strings.Cut(volume, "/"); rest != "" && ValidName(tenant) {
		return tenant
	}
	return ""
}

// SpaceOf returns the space of a client's certificate. A subject with the organizational unit
// "tenant:NAME" is bound to that tenant, and one without gets the whole cluster. So a unit that
// only resembles a binding is an error, and so is a second one.
func SpaceOf(cert *x509.Certificate) (space Space, _ error) {
	for _, unit := range cert.Subject.OrganizationalUnit {
		if !bindingPattern.MatchString(unit) {
			continue
		}
		tenant, _ := strings.CutPrefix(unit, "tenant:")
		if space != "" || !ValidName(tenant) {
			return "", fmt.Errorf("the certificate of %q has OU=%q: a tenant's has exactly one OU=tenant:NAME", cert.Subject.CommonName, unit)
		}
		space = Space(tenant)
	}
	return space, nil
}

var bindingPattern = regexp.MustCompile(`(?i)^\s*tenant\s*[:=]`)

// Full returns the cluster's name for a volume of the space. An empty name stays empty.
func (s Space) Full(name string) string {
	if s == "" || name == "" {
		return name
	}
	return string(s) + "/" + name
}

// Short is the inverse of Full. It reports whether the volume is in the space.
func (s Space) Short(full string) (name string, ok bool) {
	if s == "" {
		return full, true
	}
	if name, ok = strings.CutPrefix(full, string(s)+"/"); !ok || name == "" {
		return "", false
	}
	return name, true
}

// Has reports whether a volume is in the space.
func (s Space) Has(full string) bool {
	_, ok := s.Short(full)
	return ok
}

var namePattern = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]{0,62}$`)

// ValidName reports whether a tenant or a token can have the name.
func ValidName(name string) bool { return namePattern.MatchString(name) }

func checkName(what, name string) error {
	if !ValidName(name) {
		return admin.Refuse(admin.Invalid, "Invalid name %q of a %s: use 1 to 63 lower-case letters, digits, dots and dashes, and no sign first", name, what)
	}
	return nil
}

// refuseFor is admin.Refuse for an error that matches cause.
func refuseFor(cause error, code admin.Code, format string, args ...any) error {
	e := admin.Refuse(code, format, args...)
	e.Err = cause
	return e
}

// keep returns the elements of list that are in the space, with their short names.
func keep[T any](s Space, list []T, name func(*T) *string) []T {
	kept := []T{}
	for _, v := range list {
		if short, ok := s.Short(*name(&v)); ok {
			*name(&v) = short
			kept = append(kept, v)
		}
	}
	return kept
}
