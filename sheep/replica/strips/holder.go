package strips

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store"
)

// errMissing answers a request for a strip that a map names and the store lacks.
var errMissing = fmt.Errorf("%w: the strip is missing", sheep.ErrStaleCopy)

// Serve serves a request and calls done once with the reply, which is a prefix of into.
// The caller leaves req and into alone until then, and done must not block. Serve never
// waits for a StripStage. It finishes every other verb before it returns.
func (s *Service) Serve(ctx context.Context, req *proto.StripRequest, into []byte, done func([]byte, error)) {
	if req.Purpose == 0 {
		s.Replica.NoteRequest()
	}
	if req.Verb == proto.StripStage {
		s.startStage(ctx, req, done)
		return
	}
	reply, err := s.serve(ctx, req, into)
	if err == nil && len(reply) > len(into) {
		err = sheep.ErrBufferSmall
	}
	done(reply, err)
}

func (s *Service) serve(ctx context.Context, req *proto.StripRequest, into []byte) ([]byte, error) {
	switch req.Verb {
	case proto.StripRead:
		return into, s.read(ctx, req, into)
	case proto.StripOpen:
		return s.open(ctx, req, into)
	case proto.StripQuery:
		return s.query(ctx, req, into)
	case proto.StripCreate, proto.StripDrop:
		return nil, s.Recovery.Replace(req.Ref, func() error { return s.change(ctx, req) })
	case proto.StripVoid, proto.StripDiscard, proto.StripOutdate:
		return nil, s.change(ctx, req)
	case proto.StripConfirm:
		return nil, s.confirm(ctx, req)
	case proto.StripSync, proto.StripApply:
		return nil, s.checkpoint(ctx, req)
	case proto.StripRebuild:
		return nil, s.rebuild(ctx, req)
	case proto.StripChanges:
		return binary.LittleEndian.AppendUint64(into[:0], uint64(s.Store.StripChanges(req.Ref.ID, req.Version))), nil
	case proto.StripQueryTrash:
		return s.queryTrash(req, into)
	case proto.StripReadTrashed:
		return into, s.Store.ReadTrash(trashKey(req.Ref), into, req.Write.Off)
	}
	return nil, fmt.Errorf("%w: verb %d for a strip", sheep.ErrInvalid, req.Verb)
}

// read needs no promise. The label proves that the strip has the reader's version.
func (s *Service) read(ctx context.Context, req *proto.StripRequest, p []byte) error {
	return s.classify(req, s.Replica.Admit(ctx, req.Ref, func() error {
		l, err := s.Store.ReadStrip(req.Ref.ID, req.Ref.StoredSize(), req.Version, p, req.Write.Off)
		if err == nil && (l.Index != req.Index || l.Applied.Term != req.Term || l.Applied.After(req.Version) || l.Void.After(l.Applied)) {
			return errFenced
		}
		return err
	}))
}

// classify turns an error of the store into the answer, and tells recovery of the damage.
func (s *Service) classify(req *proto.StripRequest, err error) error {
	if !errors.Is(err, sheep.ErrNoObject) {
		return s.Replica.Classify(req.Ref, err)
	}
	s.Recovery.MarkUnverified(req.Ref.ID)
	return errMissing
}

// query gives the promise first, so no older term can add to what it reports.
func (s *Service) query(ctx context.Context, req *proto.StripRequest, into []byte) (reply []byte, err error) {
	err = s.Replica.Admit(ctx, req.Ref, func() error {
		promised := s.promises.give(req.Ref.ID, req.Term)
		state := s.state(req.Ref.ID)
		state.Promised = promised
		reply = state.Append(into[:0])
		return nil
	})
	return reply, err
}

func (s *Service) state(id sheep.ObjectID) proto.StripState {
	state := s.Recovery.StripState(id)
	var err error
	state.StripLabel, state.Staged, err = s.Store.Strip(id)
	if exists := !errors.Is(err, sheep.ErrNoObject); exists != state.Exists {
		state.Exists, state.Written = exists, 0 // the epoch of a write must not pass for that of a removal
	}
	state.Bad = state.Exists && err != nil
	state.Dense = err == nil && s.Store.Dense(id)
	return state
}

// startStage is change on the caller's goroutine, unless the request must wait at the gate.
func (s *Service) startStage(ctx context.Context, req *proto.StripRequest, done func([]byte, error)) {
	var commit store.Commit
	decided, err := s.Replica.TryAdmit(ctx, req.Ref, func() error { return s.apply(req, &commit) })
	switch {
	case !decided:
		go func() { done(nil, s.change(ctx, req)) }()
	case err == nil && commit.Pending():
		commit.Notify(func(err error) { done(nil, s.classify(req, err)) })
	default:
		done(nil, s.classify(req, err))
	}
}

// change makes one change of the store, and waits until it may be answered.
func (s *Service) change(ctx context.Context, req *proto.StripRequest) error {
	var commit store.Commit
	err := s.Replica.Admit(ctx, req.Ref, func() error { return s.apply(req, &commit) })
	if err == nil {
		err = commit.Wait(ctx)
	}
	return s.classify(req, err)
}

// apply hands the change of the promised term to the store. The caller holds the gate.
func (s *Service) apply(req *proto.StripRequest, commit *store.Commit) error {
	ref := &req.Ref
	return s.promises.during(ref.ID, req.Term, func() (err error) {
		switch req.Verb {
		case proto.StripStage:
			*commit, err = s.Store.Stage(ref.ID, ref.Epoch, req.Version, &req.Write, req.Purpose != 0)
		case proto.StripCreate:
			label := sheep.StripLabel{Index: req.Index, Void: req.Term.At(0)}
			*commit, err = s.Store.CreateStrip(ref.ID, ref.StoredSize(), ref.Epoch, label, &req.Write)
		case proto.StripVoid:
			*commit, err = s.Store.Void(ref.ID, req.Term.End(), ref.Trash)
		case proto.StripDrop:
			*commit, err = s.drop(ref)
		case proto.StripDiscard:
			*commit, err = s.Store.Discard(ref.ID)
		case proto.StripOutdate:
			s.Recovery.MarkUnverified(ref.ID)
		}
		return err
	})
}

func (s *Service) drop(ref *sheep.Ref) (store.Commit, error) {
	if ref.Trash != 0 {
		return s.Store.Trash(ref.ID, ref.Epoch, ref.Trash, 0)
	}
	return s.Store.Remove(ref.ID, ref.Epoch)
}

// confirm applies a version, and checks the promise afterwards. Success thus means that
// every later census sees the version. Otherwise a gateway could answer a creation while
// the primary removes the strips as unconfirmed.
func (s *Service) confirm(ctx context.Context, req *proto.StripRequest) error {
	id := req.Ref.ID
	if err := s.promised(ctx, req); err != nil {
		return err
	}
	if err := s.Store.Apply(ctx, []sheep.StableVersion{{ID: id, Version: req.Version}}); err != nil {
		return s.classify(req, err)
	}
	switch label, _, err := s.Store.Strip(id); {
	case err != nil:
		return s.classify(req, err)
	case label.Applied != req.Version:
		return errFenced
	}
	return s.promised(ctx, req)
}

// promised returns nil if this node still takes changes of the request's term.
func (s *Service) promised(ctx context.Context, req *proto.StripRequest) error {
	return s.Replica.Admit(ctx, req.Ref, func() error {
		return s.promises.during(req.Ref.ID, req.Term, func() error { return nil })
	})
}

// checkpoint serves both steps of Group.Checkpoint. They pass no gate: a version that was
// stable once is stable in every later epoch and term.
func (s *Service) checkpoint(ctx context.Context, req *proto.StripRequest) error {
	if req.Verb == proto.StripSync {
		return s.Store.SyncStaged(ctx)
	}
	stable, err := proto.DecodeStableVersions(req.Write.Data)
	if err != nil {
		return err
	}
	return s.Store.Apply(ctx, stable)
}
