/*
 * Orderly departures (sheep/cluster/internal/state/orderly.go, docs/concepts/recovery.md).
 *
 * One object has the holders X and S. A gateway writes it. X leaves and returns, in order or by a
 * crash, and the gateway may die. Both holders have the object in their intent logs from their
 * first write on.
 *
 * The property: verified copies are equal while no write is in flight.
 *
 * OMIT leaves out one step:
 *   1  the death of a gateway counts as an orderly departure
 *   2  the crash of X counts as one
 *   3  a gateway does not repeat its write in the next epoch
 *   4  sanity: no copy is ever verified by its write epoch alone
 */
#define X 0
#define S 1
#define WRITES 3
#define EPOCHS 7

byte epoch = 1, since = 1, intactIn, writes, pending;
byte content[2], written[2], durable;
bool logged[2], took[2], member = true, verified = true, closed;

inline nextEpoch() {
	epoch++;
	if
	:: OMIT == 3 && (took[X] || took[S]) -> pending = 0
	:: else
	fi;
	took[X] = false; took[S] = false
}

/* After a departure that was not orderly, the members compare what their logs name. */
inline disorder() {
	since = epoch;
	if
	:: logged[S] || member && logged[X] -> written[S] = epoch; verified = false
	:: else
	fi
}

inline apply(i) { content[i] = pending; written[i] = epoch; logged[i] = true; took[i] = true }

active proctype cluster() {
end:
	do
	:: d_step { !pending && writes < WRITES -> writes++; pending = writes; took[X] = false; took[S] = false }
	:: d_step { pending && !took[S] -> apply(S) }
	:: d_step { pending && !took[X] && member && verified && !closed -> apply(X) }
	:: d_step { pending && took[S] && (took[X] || !member) -> pending = 0 }
	:: d_step { durable != content[X] -> durable = content[X] }
	:: d_step { epoch < EPOCHS -> /* the gateway dies */
		pending = 0; nextEpoch();
		if :: OMIT != 1 -> disorder() :: else fi
	}
	:: d_step { member && verified && !closed -> closed = true; durable = content[X]; intactIn = epoch }
	:: d_step { member && closed && epoch < EPOCHS -> member = false; nextEpoch() }
	:: d_step { member && !closed && epoch < EPOCHS -> /* X crashes */
		member = false; content[X] = durable; intactIn = (OMIT == 2 -> epoch : 0); nextEpoch();
		if :: OMIT != 2 -> disorder() :: else fi
	}
	:: d_step { !member && epoch < EPOCHS -> member = true; closed = false; verified = false; nextEpoch() }
	:: d_step { member && !verified ->
		if
		:: written[X] == written[S] && intactIn && since <= intactIn -> assert(OMIT != 4)
		:: else -> content[X] = content[S]; durable = content[S]; written[X] = written[S]
		fi;
		verified = true
	}
	:: assert(pending || !member || !verified || content[X] == content[S])
	od
}
