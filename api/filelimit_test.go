package api

import (
	"errors"
	"net"
	"syscall"
	"testing"
)

// exhaustedListener runs out of file descriptors once, and is then closed.
type exhaustedListener struct {
	net.Listener
	failed bool
}

func (l *exhaustedListener) Accept() (net.Conn, error) {
	if l.failed {
		return nil, net.ErrClosed
	}
	l.failed = true
	return nil, &net.OpError{Op: "accept", Err: syscall.EMFILE}
}

func TestListenerOutlastsLackOfFileDescriptors(t *testing.T) {
	if _, err := start(t, nil).newListener(new(exhaustedListener)).Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("got %v, want the error of the second attempt", err)
	}
}

func TestClientsLeaveFileDescriptorsFree(t *testing.T) {
	c := DefaultConfig()
	if c.LimitToFiles(0) || c.LimitToFiles(20_000) {
		t.Error("lowered the limits although there are enough files")
	}
	if !c.LimitToFiles(8000) || c.Connections+c.Streams > 7000 || c.Connections+c.Streams < 6990 {
		t.Errorf("got %d connections and %d streams for 8,000 files", c.Connections, c.Streams)
	}
}
