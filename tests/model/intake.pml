/*
 * The barriers of a client's connection (sheep/rpc/wire/intake.go).
 *
 * A client sends changes of two bytes each, and may fall silent after any byte. The reader takes
 * any number of bytes at once. Workers end the admitted changes in any order. Two later
 * connections of the client set a barrier each, at any time.
 *
 * The properties: a barrier is passed only after each change that had arrived before it has ended.
 * Each barrier is passed. No barrier makes a read fail.
 *
 * OMIT leaves out one step:
 *   1  the reader ignores the bytes in the socket
 *   2  a barrier does not wake the reader
 *   3  a new read deadline replaces that of a barrier
 *   4  a span does not wait for the one before it
 *   5  a barrier looks at the socket itself
 *   6  the reader keeps the deadline of a barrier
 *   7  sanity: a barrier is passed while a later change is in flight
 */
#define CHANGES 3
#define SPANS 3

byte arrived, taken;    /* bytes */
byte admitted;          /* changes */
byte running, ended;    /* masks of changes */
byte spanOf[CHANGES], pending[SPANS], open;
bool asked, awaited, past; /* past is the socket's deadline */
short due;
byte s;

inline release(span) {
	s = span;
	do
	:: pending[s]--;
		if
		:: pending[s] == 0 && OMIT != 4 -> s++
		:: else -> break
		fi
	od;
	s = 0
}

inline endSpan() {
	open++; pending[open] = (OMIT == 4 -> 1 : 2); awaited = false;
	release(open - 1)
}

active proctype client() {
	do
	:: d_step { arrived < 2 * CHANGES -> arrived++ }
	:: break
	od
}

active proctype workers() {
end:
	do
	:: d_step { running & 1 -> running = running & ~1; ended = ended | 1; release(spanOf[0]) }
	:: d_step { running & 2 -> running = running & ~2; ended = ended | 2; release(spanOf[1]) }
	:: d_step { running & 4 -> running = running & ~4; ended = ended | 4; release(spanOf[2]) }
	od
}

proctype barrier() {
	byte span, before;
	d_step {
		span = open; before = (1 << arrived / 2) - 1;
		if
		:: OMIT == 5 && !awaited && taken == arrived -> endSpan()
		:: else -> awaited = true; asked = true; past = (OMIT != 2)
		fi
	}
	pending[span] == 0;
	assert(!(before & ~ended));
	assert(OMIT != 7 || !running)
}

init { /* the reader */
	atomic { pending[0] = 1; run barrier(); run barrier() }
	do
	:: if
		:: awaited -> d_step {
			if
			:: asked -> asked = false; due = (OMIT == 1 -> 0 : arrived - taken); past = (OMIT == 6)
			:: else
			fi;
			if :: due <= 0 -> endSpan() :: else fi
		}
		:: else
		fi;
		if /* a drain or a payload may set a deadline that is far away */
		:: d_step { !asked || OMIT == 3 -> past = (OMIT == 6 && past) }
		:: skip
		fi;
end:
		if
		:: past -> assert(asked)
		:: atomic {
			!past && taken < arrived ->
			do
			:: taken < arrived -> taken++; due = (due > 0 -> due - 1 : 0);
				if :: break :: taken < arrived fi
			od
		}
		fi;
		do
		:: d_step { admitted < taken / 2 -> spanOf[admitted] = open; pending[open]++; running = running | 1 << admitted; admitted++ }
		:: admitted == taken / 2 -> break
		od
	od
}
