package wire

import (
	"net"

	"golang.org/x/sys/unix"
)

// hasHungUp reports whether the peer has closed its side of conn, even if some data is unread.
func hasHungUp(conn *net.TCPConn) bool {
	raw, err := conn.SyscallConn()
	if err != nil {
		return false
	}
	poll := []unix.PollFd{{Events: unix.POLLRDHUP}}
	err = raw.Control(func(fd uintptr) {
		poll[0].Fd = int32(fd)    // #nosec G115 -- a file descriptor has 32 bits
		_, _ = unix.Poll(poll, 0) // A failure reports no events, so the request is served.
	})
	return err != nil || poll[0].Revents != 0
}
