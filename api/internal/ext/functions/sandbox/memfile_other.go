//go:build !linux

package sandbox

import (
	"errors"
	"os"
)

// newMemoryFile returns nil, because only Linux has anonymous files.
func newMemoryFile([]byte) *os.File { return nil }

func openPageMap() (*os.File, error) { return nil, errors.ErrUnsupported }

func privatePages([]byte) ([]int, error) { return nil, errors.ErrUnsupported }
