/*
 * A copy is patched in place (recovery/patch.go, recovery/compare.go, docs/internals/resync.md).
 *
 * One object of two blocks has the holders X and S. X leaves in order or by a crash, and S goes on
 * taking writes. S has a history of the blocks that it has written, and may forget it. After its
 * return X compares the suspect blocks, patches them one by one, and raises its write epoch. A crash
 * keeps any part of what X has not synced.
 *
 * The property: X is equal to S when it is verified, and durably so once a patch has raised its
 * write epoch.
 *
 * OMIT leaves out one step:
 *   1  the write epoch is raised before the blocks are durable
 *   2  a history that has begun after the departure is believed
 *   3  the history is used after a crash of X
 *   4  a write during the patch leaves no dirty range
 *   5  sanity: no patch ever skips a block
 */
#define WRITES 3
#define EPOCHS 6

mtype = { serving, away, unverified, patching, stamping };
mtype state = serving;

byte epoch = 1, writes, intactIn, i;
byte s[2], sWritten, base, history[2]; /* history has the epoch of each block's last write */
byte x[2], xWritten, disk[2], diskWritten;
bool known, logged, todo[2];

#define EQUAL (x[0] == s[0] && x[1] == s[1])

inline write(b) {
	if :: !known -> known = true; base = sWritten :: else fi;
	writes++; s[b] = writes; history[b] = epoch; sWritten = epoch;
	if
	:: state == serving -> x[b] = writes; xWritten = epoch; logged = true
	:: state == patching && OMIT != 4 -> todo[b] = true
	:: else
	fi
}

inline patch(b) { x[b] = s[b]; todo[b] = false; logged = true }

active proctype cluster() {
end:
	do
	:: d_step { writes < WRITES && state != unverified && state != stamping -> write(0) }
	:: d_step { writes < WRITES && state != unverified && state != stamping -> write(1) }
	:: d_step { known -> known = false; history[0] = 0; history[1] = 0 }
	:: d_step { disk[0] != x[0] -> disk[0] = x[0] }
	:: d_step { disk[1] != x[1] -> disk[1] = x[1] }
	:: d_step { diskWritten != xWritten -> diskWritten = xWritten }
	:: d_step { state == serving && epoch < EPOCHS -> /* X leaves in order */
		disk[0] = x[0]; disk[1] = x[1]; diskWritten = xWritten; intactIn = epoch; epoch++; state = away
	}
	:: d_step { state != away && epoch < EPOCHS -> /* X crashes */
		x[0] = disk[0]; x[1] = disk[1]; xWritten = diskWritten; intactIn = (OMIT == 3 -> epoch : 0); epoch++; state = away
	}
	:: d_step { state == away && epoch < EPOCHS -> epoch++; state = unverified }
	:: d_step { state == unverified && xWritten == sWritten && (intactIn || !logged) -> state = serving }
	:: d_step { state == unverified ->
		for (i : 0 .. 1) {
			todo[i] = !intactIn || !known || base > intactIn && OMIT != 2 || history[i] > intactIn;
			assert(todo[i] || OMIT != 5);
			todo[i] = todo[i] && x[i] != s[i]
		}
		state = patching
	}
	:: d_step { state == patching && todo[0] -> patch(0) }
	:: d_step { state == patching && todo[1] -> patch(1) }
	:: d_step { state == patching && !todo[0] && !todo[1] && (OMIT == 1 || disk[0] == x[0] && disk[1] == x[1]) ->
		xWritten = sWritten; state = stamping
	}
	:: d_step { state == stamping && diskWritten == xWritten -> state = serving }
	:: assert(state != serving || EQUAL)
	:: assert(state != stamping || diskWritten != sWritten || disk[0] == s[0] && disk[1] == s[1])
	od
}
