/*
 * The paths of an NVMe host (sheep/front/nvmet/path.go, docs/guides/nvme.md).
 *
 * A host has two paths, each to a target of its own. It writes the values 1, 2 and 3 to one block,
 * each after the completion of the last. It may choose any path that it has not given up. It may
 * give up the path of a write, and then repeats the write on the other one. Messages take any time,
 * and a target never learns that its path is given up. attachments.pml shows that a claim fences.
 *
 * The property: no value replaces a later one.
 *
 * OMIT leaves out one step:
 *   1  no round trip after the claim
 *   2  the round trip comes before the claim
 *   3  a claim fences nothing
 *   4  sanity: a write succeeds on a path after the other one is given up
 */
#define WRITES 3

byte block, claimant = 2;
bool givenUp[2];
chan commands[2] = [1] of { byte };
chan completions[2] = [1] of { bool }; /* false sends the command back */
chan events[2] = [1] of { bit };
chan requests[2] = [1] of { bit };

active proctype host() {
	byte value = 1, p;
	bool done;
	do
	:: value > WRITES -> break
	:: else ->
		if
		:: !givenUp[0] -> p = 0
		:: !givenUp[1] -> p = 1
		fi;
		commands[p]!value;
		if
		:: completions[p]?done ->
			assert(OMIT != 4 || !done || !givenUp[1 - p]);
			value = value + done
		:: !givenUp[1 - p] -> givenUp[p] = true
		fi
	od
}

/* The host asks for the next event only on a path that it has not given up. */
active [2] proctype adminQueue() {
	byte p = _pid - 1;
end:	do
	:: atomic { !givenUp[p] && nempty(events[p]) -> events[p]?_; requests[p]!0 }
	od
}

inline roundTrip() {
	events[p]!0;
	requests[p]?_
}

active [2] proctype target() {
	byte p = _pid - 3, value;
	bool granted;
end:	do
	:: commands[p]?value ->
retry:		if
		:: !granted && OMIT == 1 -> claimant = p
		:: !granted && OMIT == 2 -> roundTrip(); claimant = p
		:: !granted && OMIT != 1 && OMIT != 2 -> claimant = p; roundTrip()
		:: else
		fi;
		atomic {
			granted = claimant == p || OMIT == 3;
			if
			:: granted -> assert(value >= block); block = value
			:: else
			fi
		};
		if
		:: !granted -> goto retry /* for a host that does not follow the states of its paths */
		:: completions[p]!granted
		fi
	od
}
