//go:build !linux

package serve

// adviseHugePages does nothing, because only Linux has transparent huge pages.
func adviseHugePages(int64) error { return nil }
