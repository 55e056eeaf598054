package cluster

import (
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// A message is a member's proposal. Each message applies itself to the state. Its append
// method and its case in messageKind.decode mirror each other.
type message interface {
	kind() messageKind
	append(b []byte) []byte

	// apply changes the state on behalf of member m. The error goes to that proposer. A
	// message that returns an error must have changed nothing.
	apply(s *state, m *member, e *Entry, fx *effects) error
}

type messageKind uint8

// The kinds of messages, as logs have them: never renumber.
const (
	kindContribute   messageKind = 1
	kindFormat       messageKind = 2
	kindShutdown     messageKind = 3
	kindForceRecover messageKind = 4
	kindSetRecovery  messageKind = 5
	kindUpdateNode   messageKind = 6
	kindAlterCluster messageKind = 7
	kindComplete     messageKind = 9 // 8 is retired
	kindAddVDI       messageKind = 10
	kindLock         messageKind = 11
	kindUnlock       messageKind = 12
	kindCoherence    messageKind = 13
	kindOwn          messageKind = 14
	kindHandOver     messageKind = 15
	kindDrained      messageKind = 16
	kindDisown       messageKind = 17
	kindPlan         messageKind = 18
	kindFreeze       messageKind = 19
	kindDone         messageKind = 20
	kindLoss         messageKind = 21
	kindSetDelay     messageKind = 22
	kindMaintain     messageKind = 23
	kindDrain        messageKind = 24
	kindStart        messageKind = 25
	kindEndSession   messageKind = 26
	kindSetDeadline  messageKind = 27
	kindForgetVDI    messageKind = 31
	kindWeigh        messageKind = 37
	kindSetLocks     messageKind = 40
	kindMinParity    messageKind = 41
	kindQuiet        messageKind = 47
	kindDurable      messageKind = 48
	kindOpenTicket   messageKind = 60
	kindCloseTicket  messageKind = 61
	kindResumeTicket messageKind = 62
	kindSetCaching   messageKind = 63
	kindScopedPlan   messageKind = 70
	kindCommit       messageKind = 71
	kindUndrain      messageKind = 72
	kindSetLimit     messageKind = 80
	kindOfferLimits  messageKind = 81

	kindClaim            messageKind = 90
	kindSighting         messageKind = 91
	kindTold             messageKind = 92
	kindAccess           messageKind = 93
	kindOfferAttachments messageKind = 94

	kindMark   messageKind = 120
	kindIntact messageKind = 121
)

// decode reads the body of a message of kind k.
func (k messageKind) decode(d *decoder) message {
	switch k {
	case kindContribute:
		return decodeContribute(d)
	case kindFormat:
		return formatMsg{d.settings()}
	case kindShutdown:
		return shutdownMsg{}
	case kindQuiet:
		return quietMsg{}
	case kindDurable:
		return durableMsg{}
	case kindForceRecover:
		return forceRecoverMsg{d.U32()}
	case kindSetRecovery:
		return setRecoveryMsg{d.Bool()}
	case kindUpdateNode:
		return updateNodeMsg{vnodes: d.U16(), space: d.U64()}
	case kindAlterCluster:
		return alterClusterMsg{d.U8()}
	case kindComplete:
		return completeMsg{sheep.Epoch(d.U32())}
	case kindAddVDI:
		return addVDIMsg{old: d.vid(), vdi: d.vdi(), used: d.Bool()}
	case kindLock:
		return decodeLock(d)
	case kindUnlock:
		return unlockMsg{vid: d.vid(), shared: d.Bool(), node: d.Node()}
	case kindCoherence:
		return coherenceMsg{vid: d.vid(), validate: d.Bool()}
	case kindOwn:
		return ownMsg{d.vid()}
	case kindHandOver:
		return handOverMsg{vid: d.vid(), gen: d.gen(), to: d.inc()}
	case kindDrained:
		return drainedMsg{vid: d.vid(), gen: d.gen()}
	case kindDisown:
		return disownMsg{vid: d.vid(), gen: d.gen()}
	case kindPlan:
		return planMsg{planKind: d.U8(), payload: d.Bytes()}
	case kindScopedPlan:
		return decodeScopedPlan(d)
	case kindCommit:
		return commitMsg{d.U64(), d.Text()}
	case kindUndrain:
		return undrainMsg{d.vid(), d.gen()}
	case kindFreeze:
		return decodeFreeze(d)
	case kindDone:
		return decodeDone(d)
	case kindOpenTicket:
		return openTicketMsg{d.vid(), sheep.Ticket(d.U64()), sheep.Generation(d.U64())}
	case kindCloseTicket:
		return closeTicketMsg{d.vid(), sheep.Ticket(d.U64()), d.Bool()}
	case kindResumeTicket:
		return resumeTicketMsg{d.vid(), sheep.Ticket(d.U64())}
	case kindSetCaching:
		return setCachingMsg{d.vid(), d.Bool()}
	case kindSetLimit:
		return setLimitMsg{d.Text(), d.limit()}
	case kindOfferLimits:
		return offerLimitsMsg{d.limits()}
	case kindClaim:
		return decodeClaim(d)
	case kindSighting:
		return sightingMsg{d.Text(), d.writer(), Sighting(d.U8())}
	case kindTold:
		return toldMsg{d.Text(), d.writer(), d.U64()}
	case kindAccess:
		return accessMsg{d.Text(), sheep.AccessOrder(d.U8()), d.Text()}
	case kindOfferAttachments:
		return offerAttachmentsMsg{d.attachments()}
	case kindLoss:
		return lossMsg{vid: d.vid(), since: d.U64()}
	case kindSetDelay:
		return setDelayMsg{int64(d.U64())}
	case kindMaintain:
		return maintainMsg{addr: d.Addr(), on: d.Bool(), duration: int64(d.U64())}
	case kindStart:
		return startMsg{}
	case kindEndSession:
		return endSessionMsg{d.U64()}
	case kindSetDeadline:
		return setDeadlineMsg{vid: d.vid(), value: int64(d.U64())}
	case kindForgetVDI:
		return forgetVDIMsg{vid: d.vid(), epoch: sheep.Epoch(d.U32())}
	case kindMinParity:
		return minParityMsg{d.Bool()}
	case kindSetLocks:
		return setLocksMsg{d.Bool()}
	case kindDrain:
		return drainMsg{addr: d.Addr(), on: d.Bool()}
	case kindIntact:
		return intactMsg{sheep.Epoch(d.U32())}
	case kindMark:
		return markMsg{d.U64()}
	case kindWeigh:
		return decodeWeigh(d)
	}
	d.FailIf(true)
	return nil
}

func (d *decoder) vid() sheep.VDIID            { return sheep.VDIID(d.U32()) }
func (d *decoder) gen() sheep.Generation       { return sheep.Generation(d.U64()) }
func (d *decoder) inc() sheep.Incarnation      { return sheep.Incarnation(d.U64()) }
func appendVID(b []byte, v sheep.VDIID) []byte { return le.AppendUint32(b, uint32(v)) }

// appendMessage appends a message as it is proposed:
//
//	offset  size  field
//	     0     1  kind
//	     1     8  sequence number of the proposer, from 1
//	     9        body, laid out by the kind
func appendMessage(b []byte, seq uint64, m message) []byte {
	b = append(b, byte(m.kind()))
	b = le.AppendUint64(b, seq)
	return m.append(b)
}

// decodeMessage is the inverse of appendMessage and refuses anything that
// appendMessage does not write.
func decodeMessage(b []byte) (seq uint64, m message, err error) {
	if len(b) > MaxMessage {
		return 0, nil, fmt.Errorf("%w: %d bytes", codec.ErrMalformed, len(b))
	}
	d := newDecoder(b)
	kind := messageKind(d.U8())
	seq = d.U64()
	m = kind.decode(d)
	if err := d.End(); err != nil {
		return 0, nil, fmt.Errorf("%w: kind %d", err, kind)
	}
	return seq, m, nil
}
