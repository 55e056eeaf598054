/* Plans: each makes a new inode. Plan 0 freezes a disk that a client writes to. Plan 1 is of the
 * same family if RELATED=1. The nodes that plan 0 or the client needs may leave for good, and an
 * executor may die once. Any wait may time out at any moment, so no property rests on a clock.
 * Each atomic step is an entry of the log or a write. OMIT leaves one step out; check.sh says which. */
#define NONE 9
#define related (RELATED || OMIT == 1)
mtype = { queued, open, made, failed }

mtype state[2] = queued;
bit committed[2], stuck[2];     /* of a plan, in the log */
byte frozen[2] = NONE;          /* of a VDI number: the plan that has it */
bit used[2];                    /* of a VDI number: the table has it */
byte inode[2] = NONE;           /* of a VDI number: the plan that has written it */
bit named[2];
bit away, died, claims;

bit held, draining, optional;   /* of the disk, in the log */
bit writing, fenced;            /* a client's write is in flight; a newer client has claimed the disk */

inline close(how) {
  state[p] = how;
  if :: n != NONE -> frozen[n] = NONE; used[n] = (how == made || inode[n] == p) :: else fi;
  if :: p == 0 -> held = 0 :: else fi;
  assert(how == made || n == NONE || !named[n])       /* A: a failed plan leaves no name */
}

#define reachable (p == 1 || !away)
#define mayGiveUp (OMIT != 2 && (!committed[p] || OMIT == 3) && (p == 0 || RELATED))

active [2] proctype plan() {
  byte p = _pid, n = NONE, pick;
  if
  :: atomic { p == 0 || !related || state[0] == made || state[0] == failed -> state[p] = open }
  :: atomic { p == 1 && related && state[0] == open && stuck[0] && OMIT != 4 -> state[p] = failed; goto end }
  fi;
run_:                           /* from the start, also for the next executor */
  pick = ((n != NONE && OMIT != 5) -> n : ((used[0] || frozen[0] == 1 - p) -> 1 : 0));
  atomic {                      /* the freeze reserves the number */
    if
    :: (used[pick] || frozen[pick] == 1 - p) && OMIT != 6 -> goto run_
    :: else -> n = pick; frozen[n] = p
    fi;
    if
    :: p == 0 && !held -> held = 1; optional = (draining -> optional : 1); draining = 1
    :: else
    fi
  }
  do
  :: atomic { reachable && (p == 1 || !draining) && inode[n] != p ->
       assert(inode[n] == NONE);                      /* B: no plan overwrites the inode of another */
       assert(p == 1 || !writing);                    /* C: no client writes during a plan */
       inode[n] = p }
  :: atomic { inode[n] == p && !committed[p] && !named[n] -> committed[p] = 1 }
  :: atomic { reachable && inode[n] == p && !named[n] && (committed[p] || OMIT == 7) -> named[n] = 1 }
  :: atomic { reachable && inode[n] == p && named[n] -> close(made); break }
  :: atomic { mayGiveUp -> close(failed); break }
  :: atomic { !reachable && committed[p] && !stuck[p] -> stuck[p] = 1 }
  :: atomic { !died -> died = 1; stuck[p] = 0; goto run_ }
  od;
end:
  skip
}

active proctype owner() {       /* the gateway that owns the disk; one entry ends each of its drains */
  bit wrote;
end:
  do
  :: atomic { !held && !draining && !wrote && !fenced -> writing = 1; wrote = 1 }
  :: atomic { writing && !away -> writing = 0 }
  :: atomic { draining && !writing -> draining = 0; optional = 0 }
  :: atomic { draining && optional && (!held || OMIT == 8) && OMIT != 9 -> draining = 0; optional = 0;
       assert(!(fenced && writing)) }                 /* D: a claim's drain is never called off */
  :: atomic { claims && !fenced -> fenced = 1; optional = optional && OMIT == 10; draining = draining || !held }
  od
}

active proctype world() {
  if :: claims = 1 :: skip fi;
  if :: away = 1 :: skip fi;
  timeout;                      /* nothing can happen any more */
  assert(state[1] == made || RELATED && state[1] == failed);        /* E: the other plan has ended */
  assert(state[0] != open || away && committed[0]);                 /* F: only a committed plan waits */
  assert(committed[0] || !held && (!draining || fenced));           /* G: the disk is given back */
  assert(!named[0] || !named[1] || inode[0] != inode[1]);           /* H: one head, also after a resumption */
  assert(OMIT != 11 || state[0] != made || state[1] != made)        /* shows that all can succeed */
}
