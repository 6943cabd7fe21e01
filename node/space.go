package node

import "math"

// DiskSpace describes the file system of a node's data directory. Nodes exchange it as JSON.
type DiskSpace struct {
	Free    uint64 `json:"free"`    // available space in bytes, including the reserve
	Reserve uint64 `json:"reserve"` // the node's [Config.MinFreeBytes]
}

// Low reports whether free space is below twice the reserve. Optional uses of the disk, such as
// keeping log entries for the archive, must then stop.
func (s DiskSpace) Low() bool { return s.Free/2 < s.Reserve }

// DiskSpace returns the latest measurement of free disk space, which is taken every
// [Config.SpaceInterval]. It does not block. Until a measurement has succeeded, free space is
// reported as unlimited.
func (n *Node) DiskSpace() DiskSpace {
	if s := n.space.Load(); s != nil {
		return *s
	}
	return DiskSpace{Free: math.MaxInt64, Reserve: n.cfg.MinFreeBytes}
}
