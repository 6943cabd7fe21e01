package storage

// CacheOnly returns an alias of v that panics if it reads from Pebble. It must not be closed.
func (v *View) CacheOnly() *View {
	alias := *v
	alias.snapshot = &sharedSnapshot{commits: v.snapshot.commits, quiescent: v.snapshot.quiescent, epoch: v.snapshot.epoch}
	return &alias
}
