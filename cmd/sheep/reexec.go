package main

import (
	"encoding/json"
	"fmt"
	"os"
	"syscall"
	"time"
)

// reexecVar is the environment variable that carries a reexecState as JSON. A rejoin
// may execute an upgraded binary: never rename the variable or the JSON keys.
const reexecVar = "SHEEPDOG_STAGE"

// A reexecState is what sheep passes on when it executes itself with the same command
// line. It does so to become a daemon, to get its timer slack with -f, and to rejoin
// the cluster. The first process has the zero value.
type reexecState struct {
	Reexecuted bool   `json:"Settled"` // this is not the first process
	Daemon     bool   // the process is a daemon
	Dir        string // where relative paths start, if not in the working directory
	PidFD      int    // the pid file, open and locked, or 0

	// The back-off of rejoins.
	Rejoins  int       // in a row, each soon after the other
	Rejoined time.Time // the latest
}

// takeReexecState returns the state that this process has inherited. It removes the
// variable and marks the descriptor close-on-exec, so that no child inherits it.
func takeReexecState() (reexecState, error) {
	text, ok := os.LookupEnv(reexecVar)
	if !ok {
		return reexecState{}, nil
	}
	if err := os.Unsetenv(reexecVar); err != nil {
		return reexecState{}, err
	}
	var st reexecState
	if err := json.Unmarshal([]byte(text), &st); err != nil {
		return reexecState{}, fmt.Errorf("sheep: %s in the environment is not of this program: %w", reexecVar, err)
	}
	if st.PidFD > 2 {
		syscall.CloseOnExec(st.PidFD)
	}
	return st, nil
}

// environment returns the environment of this process with st added.
func (st reexecState) environment() []string {
	text, err := json.Marshal(st)
	if err != nil {
		panic(err) // numbers and a string
	}
	return append(os.Environ(), reexecVar+"="+string(text))
}

// directory returns the base of the relative paths on the command line.
func (st reexecState) directory() (string, error) {
	if st.Dir != "" {
		return st.Dir, nil
	}
	return os.Getwd()
}

// A node rejoins at once after its first expulsion. If the cluster keeps expelling it,
// the pause doubles from rejoinPause to rejoinMaxPause: each rejoin costs the cluster
// new epochs.
const (
	rejoinSoon     = time.Minute // a longer time between rejoins resets the pause
	rejoinPause    = time.Second
	rejoinMaxPause = 32 * time.Second
)

// rejoin returns the state for the next process, and the pause before the exec.
func (st reexecState) rejoin(now time.Time) (reexecState, time.Duration) {
	next := reexecState{Reexecuted: true, Daemon: st.Daemon, Dir: st.Dir, Rejoins: 1, Rejoined: now}
	since := now.Sub(st.Rejoined)
	if st.Rejoins == 0 || since < 0 || since > rejoinSoon {
		return next, 0
	}
	next.Rejoins = st.Rejoins + 1
	pause := rejoinMaxPause
	if shift := st.Rejoins - 1; shift < 5 {
		pause = rejoinPause << shift
	}
	next.Rejoined = now.Add(pause)
	return next, pause
}
