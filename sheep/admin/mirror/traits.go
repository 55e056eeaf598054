package mirror

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/rpc/proto"
)

// Labels and attributes belong to no point. Each run compares those of the two sites by digests, and
// replaces what differs at the secondary. So it also mends what a death or a late request has left.

// isLocal reports whether a key of a label or an attribute stays at its site.
func isLocal(key string) bool {
	return strings.HasPrefix(key, "sheepdog/") || strings.HasPrefix(key, "local/")
}

// traits are the labels and the attributes of a volume, without the local ones.
type traits struct {
	Labels     sheep.Labels `json:"labels"`
	Attributes [][2][]byte  `json:"attributes"` // keys and values, in the order of the keys, which need not be UTF-8
}

func (c Calls) traitsOf(ctx context.Context, h *proto.InodeHeader) (t traits, _ error) {
	attributes, err := c.client.Volumes().Attributes(ctx, h.Name)
	if err != nil {
		return t, err
	}
	for _, key := range slices.DeleteFunc(slices.Sorted(maps.Keys(attributes)), isLocal) {
		t.Attributes = append(t.Attributes, [2][]byte{[]byte(key), append([]byte{}, attributes[key]...)})
	}
	t.Labels, err = sharedLabels(h.Labels())
	return t, err
}

func sharedLabels(l sheep.Labels) (sheep.Labels, error) {
	all := maps.Collect(l.All())
	maps.DeleteFunc(all, func(key, _ string) bool { return isLocal(key) })
	return sheep.NewLabels(all)
}

func (t traits) encode() []byte {
	text, _ := json.Marshal(t) // has only strings and bytes
	return text
}

func (t traits) digest() string { return fmt.Sprintf("%x", sha256.Sum256(t.encode())) }

// A traitsRequest without Bytes only asks for the digest of a volume's traits. Otherwise new traits
// follow it, which replace those with the digest Was.
type traitsRequest struct {
	Volume int    `json:"volume"`
	Was    string `json:"was,omitempty"`
	Bytes  int    `json:"bytes,omitempty"` // before the compression
}

// sendTraits gives the copies the traits of their volumes.
func (s *sender) sendTraits(ctx context.Context) error {
	heads, err := s.heads(ctx, s.m)
	for i := 0; i < len(heads) && err == nil; i++ {
		err = s.sendTraitsOf(ctx, i, heads[i])
	}
	return err
}

func (s *sender) sendTraitsOf(ctx context.Context, i int, h *proto.InodeHeader) error {
	ours, err := s.traitsOf(ctx, h)
	if err != nil {
		return err
	}
	theirs, err := call[string](ctx, s.link, verbTraits, traitsRequest{Volume: i}, nil)
	if err != nil || theirs == ours.digest() {
		return err
	}
	text := ours.encode()
	if len(text) > maxBatch {
		return admin.Refuse(admin.Failed, "The attributes of %s take %d bytes, and a mirror carries %d: delete some", h.Name, len(text), maxBatch)
	}
	_, err = call[string](ctx, s.link, verbTraits, traitsRequest{i, theirs, len(text)}, newCompressor().EncodeAll(text, nil))
	return err
}

// receiveTraits answers verbTraits with the digest that the copy had.
func (h handler) receiveTraits(ctx context.Context, m Mirror, r traitsRequest, in io.Reader) (string, error) {
	if r.Volume < 0 || r.Volume >= len(m.Volumes) {
		return "", malformed("the mirror has no such volume")
	}
	leave, err := h.takeRoom(ctx)
	if err != nil {
		return "", err
	}
	defer leave()
	head, err := h.head(ctx, m, m.Volumes[r.Volume])
	if err != nil {
		return "", err
	}
	old, err := h.traitsOf(ctx, head)
	if err != nil || r.Bytes == 0 {
		return old.digest(), err
	}
	var wanted traits
	text, err := decompress(in, r.Bytes)
	if err == nil {
		err = json.Unmarshal(text, &wanted)
	}
	switch {
	case err != nil:
		return "", malformed(err)
	case m.Role != Secondary || r.Was != old.digest():
		return "", errOvertaken
	}
	return r.Was, h.replaceTraits(ctx, head.Name, old, wanted)
}

func (c Calls) replaceTraits(ctx context.Context, name string, old, wanted traits) error {
	volumes := c.client.Volumes()
	set, err := sharedLabels(wanted.Labels)
	if err == nil && set != old.Labels {
		remove := slices.Sorted(maps.Keys(maps.Collect(old.Labels.All())))
		_, err = volumes.Label(ctx, admin.LabelRequest{Ref: admin.Ref{Name: name}, Set: set, Remove: remove})
	}
	stale := make(map[string][]byte)
	for _, pair := range old.Attributes {
		stale[string(pair[0])] = pair[1]
	}
	for _, pair := range wanted.Attributes {
		key := string(pair[0])
		if value, has := stale[key]; err == nil && !isLocal(key) && (!has || !bytes.Equal(value, pair[1])) {
			err = volumes.SetAttribute(ctx, name, key, pair[1])
		}
		delete(stale, key)
	}
	for key := range stale {
		if err == nil {
			_, err = volumes.DeleteAttribute(ctx, name, key)
		}
	}
	return err
}
