package cluster

import (
	"fmt"

	"sheepdog/sheep"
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
		return forceRecoverMsg{d.u32()}
	case kindSetRecovery:
		return setRecoveryMsg{d.bool()}
	case kindUpdateNode:
		return updateNodeMsg{vnodes: d.u16(), space: d.u64()}
	case kindAlterCluster:
		return alterClusterMsg{d.u8()}
	case kindComplete:
		return completeMsg{sheep.Epoch(d.u32())}
	case kindAddVDI:
		return addVDIMsg{old: d.vid(), vdi: d.vdi(), used: d.bool()}
	case kindLock:
		return decodeLock(d)
	case kindUnlock:
		return unlockMsg{vid: d.vid(), shared: d.bool(), node: d.node()}
	case kindCoherence:
		return coherenceMsg{vid: d.vid(), validate: d.bool()}
	case kindOwn:
		return ownMsg{d.vid()}
	case kindHandOver:
		return handOverMsg{vid: d.vid(), gen: d.gen(), to: d.inc()}
	case kindDrained:
		return drainedMsg{vid: d.vid(), gen: d.gen()}
	case kindDisown:
		return disownMsg{vid: d.vid(), gen: d.gen()}
	case kindPlan:
		return planMsg{planKind: d.u8(), payload: d.bytes()}
	case kindScopedPlan:
		return decodeScopedPlan(d)
	case kindCommit:
		return commitMsg{d.u64(), d.string()}
	case kindUndrain:
		return undrainMsg{d.vid(), d.gen()}
	case kindFreeze:
		return decodeFreeze(d)
	case kindDone:
		return decodeDone(d)
	case kindOpenTicket:
		return openTicketMsg{d.vid(), sheep.Ticket(d.u64()), sheep.Generation(d.u64())}
	case kindCloseTicket:
		return closeTicketMsg{d.vid(), sheep.Ticket(d.u64()), d.bool()}
	case kindResumeTicket:
		return resumeTicketMsg{d.vid(), sheep.Ticket(d.u64())}
	case kindSetCaching:
		return setCachingMsg{d.vid(), d.bool()}
	case kindSetLimit:
		return setLimitMsg{d.string(), d.limit()}
	case kindOfferLimits:
		return offerLimitsMsg{d.limits()}
	case kindClaim:
		return decodeClaim(d)
	case kindSighting:
		return sightingMsg{d.string(), d.writer(), Sighting(d.u8())}
	case kindTold:
		return toldMsg{d.string(), d.writer(), d.u64()}
	case kindAccess:
		return accessMsg{d.string(), sheep.AccessOrder(d.u8()), d.string()}
	case kindOfferAttachments:
		return offerAttachmentsMsg{d.attachments()}
	case kindLoss:
		return lossMsg{vid: d.vid(), since: d.u64()}
	case kindSetDelay:
		return setDelayMsg{int64(d.u64())}
	case kindMaintain:
		return maintainMsg{addr: d.addr(), on: d.bool(), duration: int64(d.u64())}
	case kindStart:
		return startMsg{}
	case kindEndSession:
		return endSessionMsg{d.u64()}
	case kindSetDeadline:
		return setDeadlineMsg{vid: d.vid(), value: int64(d.u64())}
	case kindForgetVDI:
		return forgetVDIMsg{vid: d.vid(), epoch: sheep.Epoch(d.u32())}
	case kindMinParity:
		return minParityMsg{d.bool()}
	case kindSetLocks:
		return setLocksMsg{d.bool()}
	case kindDrain:
		return drainMsg{addr: d.addr(), on: d.bool()}
	case kindIntact:
		return intactMsg{sheep.Epoch(d.u32())}
	case kindMark:
		return markMsg{d.u64()}
	case kindWeigh:
		return decodeWeigh(d)
	}
	d.bad = true
	return nil
}

func (d *decoder) vid() sheep.VDIID            { return sheep.VDIID(d.u32()) }
func (d *decoder) gen() sheep.Generation       { return sheep.Generation(d.u64()) }
func (d *decoder) inc() sheep.Incarnation      { return sheep.Incarnation(d.u64()) }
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
		return 0, nil, fmt.Errorf("%w: %d bytes", errMalformed, len(b))
	}
	d := &decoder{b: b}
	kind := messageKind(d.u8())
	seq = d.u64()
	m = kind.decode(d)
	if err := d.end(); err != nil {
		return 0, nil, fmt.Errorf("%w: kind %d", err, kind)
	}
	return seq, m, nil
}
