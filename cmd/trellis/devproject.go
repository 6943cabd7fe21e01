package main

import (
	"os"
	"syscall"
)

const (
	// devDir is the directory in a project in which "trellis dev" stores its data.
	devDir = ".trellis"
	// devServerFile is the file in devDir through which other commands find the running server.
	devServerFile = "server.json"
)

// devServer returns the URL and a token of the project's running development server. It returns nil
// if there is none, or if p is nil.
func (p *project) devServer() *credential {
	if p == nil {
		return nil
	}
	// The file can be left over from a crash, or come from a cloned repository.
	c, _ := readCredential(p.path(devDir, devServerFile))
	if c == nil || c.PID <= 0 || !isLoopbackURL(c.URL) {
		return nil
	}
	if process, err := os.FindProcess(c.PID); err != nil || process.Signal(syscall.Signal(0)) != nil {
		return nil
	}
	return c
}
