package tenancy

import (
	"context"
	"net/netip"
	"strings"

	"sheepdog/sheep/admin"
)

// Attachments returns the clients of a volume, or with an empty name those of all.
func (s *Scope) Attachments(ctx context.Context, name string) ([]admin.Access, error) {
	return s.accesses(ctx, name, admin.Attachments.List)
}

// Blocklist is Attachments for the clients and the machines that are kept off the volumes.
func (s *Scope) Blocklist(ctx context.Context, name string) ([]admin.Access, error) {
	return s.accesses(ctx, name, admin.Attachments.Blocklist)
}

func (s *Scope) accesses(ctx context.Context, name string, list func(admin.Attachments, context.Context, string) ([]admin.Access, error)) ([]admin.Access, error) {
	if err := s.Need(Viewer); err != nil {
		return nil, err
	}
	all, err := list(s.service.client.Attachments(), ctx, s.Space().Full(name))
	return keep(s.Space(), all, func(a *admin.Access) *string { return &a.Name }), err
}

// Detach takes a volume from a holder, and puts that on the blocklist. It is a fence.
func (s *Scope) Detach(ctx context.Context, name, holder string) (admin.Detachment, error) {
	c := change{"detach", []*string{&name}, []any{"holder", holder}, nil}
	return do(ctx, s, c, func(ctx context.Context) (admin.Detachment, error) {
		if err := checkHolder(holder); err != nil {
			return admin.Detachment{}, err
		}
		return s.service.client.Attachments().Detach(ctx, name, holder)
	})
}

// Unblock takes a holder off the blocklist of a volume.
func (s *Scope) Unblock(ctx context.Context, name, holder string) (admin.Admission, error) {
	c := change{"unblock", []*string{&name}, []any{"holder", holder}, nil}
	return do(ctx, s, c, func(ctx context.Context) (admin.Admission, error) {
		if err := checkHolder(holder); err != nil {
			return admin.Admission{}, err
		}
		return s.service.client.Attachments().Unblock(ctx, name, holder)
	})
}

// checkHolder refuses a host name. The node would look it up, perhaps in another DNS than the
// client's, and tell the client the answer.
func checkHolder(holder string) error {
	if _, err := netip.ParseAddr(holder); err != nil && !strings.Contains(holder, "@") {
		return admin.Refuse(admin.Invalid, "Invalid holder %q: use one from the list of attachments, or an IP address", holder)
	}
	return nil
}

// SetSharing says whether several clients may write a volume at once.
func (s *Scope) SetSharing(ctx context.Context, name string, on bool) error {
	c := change{"share", []*string{&name}, []any{"on", on}, nil}
	return s.doOnly(ctx, c, func(ctx context.Context) error { return s.service.client.Attachments().SetSharing(ctx, name, on) })
}
