package changes

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// TestWriteDeadlineIsPerChunk verifies that sending a message may take longer than the write
// timeout as long as the client keeps reading.
func TestWriteDeadlineIsPerChunk(t *testing.T) {
	conn := &deadlineConn{}
	s := &stream{feed: &feed{handlers: &Handlers{counts: newCounts(nil), cfg: DefaultConfig()}}, conn: conn}
	if err := s.write(t.Context(), make([]byte, 1<<20)); err != nil || conn.written != 1<<20 || conn.most > 64<<10 {
		t.Errorf("wrote %d bytes, up to %d with one deadline (error: %v)", conn.written, conn.most, err)
	}
}

// deadlineConn is a connection that records the largest number of bytes written between two changes
// of its write deadline.
type deadlineConn struct {
	net.Conn
	written, current, most int
}

func (c *deadlineConn) SetWriteDeadline(time.Time) error { c.current = 0; return nil }

func (c *deadlineConn) Write(b []byte) (int, error) {
	c.written, c.current = c.written+len(b), c.current+len(b)
	c.most = max(c.most, c.current)
	return len(b), nil
}

// slowCluster is a Cluster whose WaitApplied method calls a test hook instead of blocking.
type slowCluster struct {
	Cluster
	state *storage.State
	wait  func() error
}

func (c slowCluster) StaleView(context.Context, entity.AppID) (*storage.View, time.Duration, error) {
	return c.state.View(entity.System), 0, nil
}

func (c slowCluster) WaitApplied(ctx context.Context, _ entity.AppID, _ uint64) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return c.wait()
}

func TestWaitingForTheStateMachineHoldsNoSlot(t *testing.T) {
	t.Parallel()
	queue, errFree := fairshare.NewQueue(1), errors.New("the slot is free")
	c := slowCluster{state: storagetest.Open(t, storagetest.NewDisk()).State(), wait: func() error {
		if queue.Enter(withoutWaiting(t.Context()), fairshare.Client{}) {
			return errFree
		}
		return errors.New("the slot is in use")
	}}
	f := feedWithoutCluster(t)
	f.handlers.Cluster, f.handlers.Resources.CPU, f.app.Number, f.internal = c, queue, entity.Management, true
	if _, err := f.buildNext(f.newWorker(t.Context())); !errors.Is(err, errFree) {
		t.Error(err)
	}
}
