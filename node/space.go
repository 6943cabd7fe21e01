package node

import "github.com/trellisdb/trellis/node/internal/diskspace"

// DiskSpace describes the file system of a node's data directory.
type DiskSpace = diskspace.Space

// DiskSpace returns the latest measurement of free disk space; see [diskspace.Monitor.Current].
func (n *Node) DiskSpace() DiskSpace { return n.disk.Current() }

// DiskFull reports whether this node's free disk space is below its reserve.
func (n *Node) DiskFull() bool { return n.disk.IsFull() }
