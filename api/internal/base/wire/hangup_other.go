//go:build !linux

package wire

import "net"

// hasHungUp returns false, because only Linux reports a closed connection that has unread data.
func hasHungUp(*net.TCPConn) bool { return false }
