package tenancy

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/registry"
)

// A Role says what a token may do. Each role may do all that the previous one may.
type Role string

// The roles: never rename.
const (
	Viewer   Role = "viewer"   // sees descriptions, but no data
	Operator Role = "operator" // also reads, changes and deletes volumes
	Admin    Role = "admin"    // without a tenant also changes nodes, limits, tokens and tenants
)

func (r Role) rank() int { return slices.Index([]Role{Viewer, Operator, Admin}, r) + 1 }

// A Principal is whom a token proves. The zero Principal may do nothing.
type Principal struct {
	Name   string `json:"name"` // of the token
	ID     string `json:"id"`   // tells the token from others of its name; also its access key id
	Role   Role   `json:"role"`
	Tenant string `json:"tenant,omitempty"`
}

// Can reports whether p has at least the role, for the volumes of its space.
func (p Principal) Can(role Role) bool { return p.Role.rank() >= max(role.rank(), 1) }

// A Token describes a token, without its secrets.
type Token struct {
	Principal
	Created time.Time `json:"created"`
	Signs   bool      `json:"signs"` // it has a secret access key
}

// storedToken is the value of a record of the kind "token", whose key is the name.
type storedToken struct {
	Token
	Digest    []byte `json:"sha256"`               // of the secret, which has 130 random bits
	SecretKey string `json:"secret_key,omitempty"` // a signature can only be checked with the key itself
}

// ErrBadToken says that a token is malformed, unknown or revoked.
var ErrBadToken = errors.New("the token is not valid")

// Tokens administers the tokens in a registry.
type Tokens struct{ Store registry.Store }

func (t Tokens) table() registry.Table[storedToken] {
	return registry.Table[storedToken]{Store: t.Store, Kind: "token"}
}

// A TokenRequest describes a new token.
type TokenRequest struct {
	Name   string
	Role   Role
	Tenant string // must exist, unless it is empty
	Signs  bool   // also make a secret access key, for requests that are signed with SigV4
	Now    time.Time
}

// A NewToken has the secrets of a token. Nothing shows them again.
type NewToken struct {
	Token
	Secret          string `json:"token"`
	AccessKeyID     string `json:"access_key_id,omitempty"`
	SecretAccessKey string `json:"secret_access_key,omitempty"`
}

// A secret is secretPrefix, the name of the token, an underscore, and random text.
const secretPrefix = "sheep_"

// Create makes a token. The code is Exists if one has the name, because its secret is gone.
func (t Tokens) Create(ctx context.Context, r TokenRequest) (NewToken, error) {
	if err := t.check(ctx, r); err != nil {
		return NewToken{}, err
	}
	made := NewToken{
		Token:  Token{Principal{r.Name, "SD" + rand.Text()[:18], r.Role, r.Tenant}, r.Now.UTC().Truncate(time.Second), r.Signs},
		Secret: secretPrefix + r.Name + "_" + rand.Text(),
	}
	if r.Signs {
		made.AccessKeyID, made.SecretAccessKey = made.ID, (rand.Text() + rand.Text())[:40]
	}
	digest := sha256.Sum256([]byte(made.Secret))
	_, err := t.table().Update(ctx, r.Name, func(v *storedToken, exists bool) error {
		if exists && v.ID != made.ID {
			return admin.Refuse(admin.Exists, "The token %s exists: choose another name, or see 'dog token revoke'", r.Name)
		}
		*v = storedToken{made.Token, digest[:], made.SecretAccessKey}
		return nil
	})
	if err != nil {
		return NewToken{}, err
	}
	return made, nil
}

func (t Tokens) check(ctx context.Context, r TokenRequest) error {
	if r.Role.rank() == 0 {
		return admin.Refuse(admin.Invalid, "Invalid role %q: use admin, operator or viewer", r.Role)
	}
	if err := checkName("token", r.Name); err != nil || r.Tenant == "" {
		return err
	}
	_, err := quotaOf(ctx, t.Store, r.Tenant)
	return err
}

// List lists the tokens by name.
func (t Tokens) List(ctx context.Context) ([]Token, error) {
	all, err := t.table().All(ctx)
	list := []Token{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		list = append(list, all[name].Token)
	}
	return list, err
}

// Revoke deletes a token, and reports whether it existed. No later request can use it.
func (t Tokens) Revoke(ctx context.Context, name string) (existed bool, err error) {
	if err := checkName("token", name); err != nil {
		return false, err
	}
	return t.table().Delete(ctx, name)
}

// Authenticate returns whom a secret proves. The error is ErrBadToken, or that of the registry.
func (t Tokens) Authenticate(ctx context.Context, secret string) (Principal, error) {
	rest, ok := strings.CutPrefix(secret, secretPrefix)
	name, _, _ := strings.Cut(rest, "_")
	if !ok || !ValidName(name) {
		return Principal{}, ErrBadToken
	}
	stored, _, err := t.table().Get(ctx, name)
	if err != nil {
		return Principal{}, err
	}
	if digest := sha256.Sum256([]byte(secret)); subtle.ConstantTimeCompare(digest[:], stored.Digest) != 1 {
		return Principal{}, ErrBadToken
	}
	return stored.Principal, nil
}

// AccessKey returns the secret access key with the id. A request that is signed with it proves p.
// The error is ErrBadToken, or that of the registry.
func (t Tokens) AccessKey(ctx context.Context, id string) (p Principal, secretKey string, err error) {
	all, err := t.table().All(ctx)
	if err != nil {
		return Principal{}, "", err
	}
	for _, stored := range all {
		if stored.ID == id && stored.SecretKey != "" {
			return stored.Principal, stored.SecretKey, nil
		}
	}
	return Principal{}, "", ErrBadToken
}

// Check returns ErrBadToken if the token of p has been revoked. A session or a stream asks that.
func (t Tokens) Check(ctx context.Context, p Principal) error {
	stored, exists, err := t.table().Get(ctx, p.Name)
	if err == nil && (!exists || stored.Principal != p) {
		return ErrBadToken
	}
	return err
}
