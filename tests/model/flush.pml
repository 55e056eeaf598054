/*
 * Flushes that ask only some nodes (gateway/fanout/flush.go, gateway/fanout/rounds.go).
 *
 * Object i has the holder i at first. A gateway owns the volume, writes both objects and flushes.
 * A former owner has left a write in the memory of node 1. Object 0 may move to node 1, and node 0
 * may restart and miss its write. The gateway may lose its lease, and another one may then write.
 *
 * The properties: when a flush succeeds, each write that was answered before it began is durable,
 * and no holder has an unverified copy that lacks one. A holder takes a write for flushed only if
 * a flush has covered it.
 *
 * OMIT leaves out one step:
 *   1  the first flush of an owner asks only the holders of its own writes
 *   2  the owner does not look at its lease
 *   3  the flush leaves out a node that has answered and holds the object no more
 *   4  the flush leaves out a holder that has restarted
 *   5  all holders share one round
 *   6  sanity: each flush asks all nodes
 *   7  sanity: no holder learns that a write is flushed
 */
#define WRITES 3
#define FLUSHES 5
#define R(n) (OMIT == 5 -> 0 : n)

/* Sets of writes are masks. Bit 0 is the write of another owner. */
byte memory[2], answered = 1, covered, flying, writes, flushes;
byte objectOf[WRITES + 1], tookAt[WRITES + 1], lost;
byte holder0;
bool lease = true, flushedOnce, restarted, lacks;

byte number[2], before[2], settled; bool heard[2]; /* the owner's rounds */
byte known[2], taken[2], began[2]; bool knows[2];  /* the holders' */

bool flushing, ask[2], asked[2], all; byte due, ended, sent[2], w, n;

#define holder(o) (o == 0 -> holder0 : 1)

inline send(v, o) {
	writes++; objectOf[writes] = o; v = holder(o); tookAt[writes] = v;
	flying = flying | 1 << writes; memory[v] = memory[v] | 1 << writes; taken[v] = taken[v] | 1 << writes; v = 0
}

inline serve(i) {
	ask[i] = false; memory[i] = 0;
	if :: i == 0 -> lacks = false :: else fi;
	if
	:: knows[i] && sent[i] == known[i] + 1 -> assert(!(began[i] & ~covered)); assert(OMIT != 7 || !began[i])
	:: else
	fi;
	if :: !knows[i] || sent[i] > known[i] -> knows[i] = true; known[i] = sent[i]; began[i] = taken[i] :: else fi
}

active proctype cluster() {
	memory[1] = 1;
end:
	do
	:: d_step { writes < WRITES -> send(n, 0) }
	:: d_step { writes < WRITES -> send(n, 1) }
	:: d_step { flying & 2 -> flying = flying & ~2; answered = answered | 2 }
	:: d_step { flying & 4 -> flying = flying & ~4; answered = answered | 4 }
	:: d_step { flying & 8 -> flying = flying & ~8; answered = answered | 8 }
	:: d_step { !flushing && !flying && !lacks && holder0 == 0 -> holder0 = 1 }
	:: d_step { !flushing && !flying && !restarted && holder0 == 0 -> /* further holders keep its writes */
		restarted = true; lost = memory[0]; lacks = lost != 0; memory[0] = 0; knows[0] = false; taken[0] = 0; began[0] = 0;
		number[0] = number[0] + 2; heard[0] = false;
		if :: OMIT != 5 -> number[1] = number[1] + 2; heard[1] = false :: else fi
	}
	:: d_step { lease && !flushing -> lease = false; memory[1] = memory[1] | 1 }
	:: d_step { !flushing && flushes < FLUSHES ->
		flushing = true; flushes++; due = answered; ended = (1 << writes + 1) - 1 & ~flying;
		all = !flushedOnce && OMIT != 1 || !lease && OMIT != 2;
		ask[0] = all; ask[1] = all;
		for (w : 1 .. WRITES) {
			if
			:: due & ~covered & 1 << w ->
				if :: OMIT != 3 && !(lost & 1 << w) -> ask[tookAt[w]] = true :: else fi;
				if :: OMIT != 4 -> ask[holder(objectOf[w])] = true :: else fi
			:: else
			fi
		};
		for (n : 0 .. 1) {
			if :: heard[R(n)] && !(before[R(n)] & ~settled) -> number[R(n)]++; heard[R(n)] = false :: else fi;
			sent[n] = number[R(n)]; asked[n] = ask[n]
		};
		assert(OMIT != 6 || ask[0] && ask[1]); w = 0; n = 0
	}
	:: d_step { ask[0] -> serve(0) }
	:: d_step { ask[1] -> serve(1) }
	:: d_step { flushing && !ask[0] && !ask[1] ->
		assert(!(due & (memory[0] | memory[1]))); assert(!lacks);
		flushing = false; flushedOnce = true; covered = covered | due; settled = settled | ended;
		for (n : 0 .. 1) {
			if
			:: (asked[n] || OMIT == 5) && !heard[R(n)] -> heard[R(n)] = true; before[R(n)] = (1 << writes + 1) - 1
			:: else
			fi;
			sent[n] = 0; asked[n] = false
		};
		n = 0; due = 0; ended = 0; all = false
	}
	od
}
