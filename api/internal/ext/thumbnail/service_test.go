package thumbnail

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/storage/entity"
)

// testStream is an HTTP/2 stream that the client abandons when ctx is canceled.
type testStream struct {
	wire.MultiplexedConn
	ctx context.Context
}

func (s testStream) Context() context.Context       { return s.ctx }
func (testStream) SetWriteDeadline(time.Time) error { return nil }
func (testStream) RemoteAddr() net.Addr             { return new(net.TCPAddr) }

// queueTest sends requests from one address to a thumbnailer with one slot for each client. Loading
// a file blocks until proceed allows it to fail.
type queueTest struct {
	*testing.T
	thumbnailer *thumbnailer
	limits      *wire.Limits
	started     chan byte
	proceed     chan struct{}
}

func runQueueTest(t *testing.T, test func(*queueTest)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		q := &queueTest{
			T: t, thumbnailer: newThumbnailer(DefaultConfig(), openTestDisk(t.TempDir()).diskCache, 1, nil),
			started: make(chan byte, 32), proceed: make(chan struct{}),
			limits: &wire.Limits{
				Timeout: time.Minute, Streams: fairshare.NewPool(16),
				Running: fairshare.NewAdmission(4, func() bool { return false }),
			},
		}
		test(q)
		close(q.proceed)
		synctest.Wait()
		if used := q.limits.Streams.Used(); used != 0 {
			t.Errorf("%d stream slots were not released", used)
		}
	})
}

// request requests a thumbnail, and returns when the request has blocked or finished.
func (q *queueTest) request(ctx context.Context, user, file byte) {
	fh := new(fasthttp.RequestCtx)
	fh.Init2(testStream{ctx: ctx}, nil, false)
	fh.Request.SetRequestURI("/org/app/pics")
	req, err := wire.NewRequest(q.Context(), fh, q.limits)
	if err != nil {
		q.Fatal(err)
	}
	req.App = &wire.Application{Number: 1}
	req.Principal = new(auth.Principal)
	req.Principal.ID = entity.ID{user}
	req.SetClient(netip.MustParseAddr("192.0.2.1"), true)
	original := assets.Original{ID: entity.ID{file}, MediaType: "image/png", Size: 1, Load: func(int64) ([]byte, error) {
		q.started <- file
		<-q.proceed
		return nil, errors.New("file is unavailable")
	}}
	go req.Run(func(req *wire.Request) (*wire.Response, error) {
		_, _, err := q.thumbnailer.Thumbnail(req, original, entity.ThumbnailSize{Width: 1, Height: 1})
		return nil, err
	})
	synctest.Wait()
}

func (q *queueTest) wantStarted(want ...byte) {
	q.Helper()
	synctest.Wait()
	var got []byte
	for len(q.started) > 0 {
		got = append(got, <-q.started)
	}
	if string(got) != string(want) {
		q.Errorf("files %v have started, want %v", got, want)
	}
}

func TestAccountsAtOneAddressHaveSeparateQueues(t *testing.T) {
	runQueueTest(t, func(q *queueTest) {
		q.request(q.Context(), 1, 1)
		q.request(q.Context(), 1, 2)
		q.request(q.Context(), 2, 3)
		q.wantStarted(1, 3)
	})
}

func TestAbandonedRequestStartsNoRendering(t *testing.T) {
	runQueueTest(t, func(q *queueTest) {
		ctx, abandon := context.WithCancel(q.Context())
		q.request(ctx, 1, 1)
		q.request(ctx, 1, 2)
		q.request(q.Context(), 1, 3)
		abandon()
		q.proceed <- struct{}{}
		q.wantStarted(1, 3)
	})
}

func TestWaitingRequestsHoldNoRunningSlots(t *testing.T) {
	runQueueTest(t, func(q *queueTest) {
		for _, file := range []byte{1, 1, 1, 2, 3} { // Two wait for a flight, and two in the queue.
			q.request(q.Context(), 1, file)
		}
		if stats := q.limits.Running.Stats(); stats != (fairshare.AdmissionStats{}) {
			q.Errorf("got %+v, want no running or waiting requests", stats)
		}
		for file := range byte(15) {
			q.request(q.Context(), 1, 4+file)
		}
		if parked, running := q.limits.Streams.Used(), q.limits.Running.Stats().Running; parked > 8 || running != 4 {
			q.Errorf("%d requests are parked and %d are running, want at most 8 and 4", parked, running)
		}
	})
}
