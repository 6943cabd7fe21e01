//go:build !corpus

package raftfsm

import "github.com/hashicorp/raft"

// recorder does nothing without the build tag corpus; see recorder.go.
type recorder struct{}

func (*recorder) record(*Machine, *raft.Log) {}
