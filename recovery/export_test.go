package recovery

// Fetched is an amount of fetched data.
type Fetched = volume

// Fetched returns how much this incarnation has fetched.
func (r *Recoverer) Fetched() Fetched {
	r.progress.mu.Lock()
	defer r.progress.mu.Unlock()
	return r.progress.totals
}
