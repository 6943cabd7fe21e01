package measure

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// openLive returns workloads in which a user changes a ticket and waits until a live query shows
// the change. The baseline repeats the query instead.
func (b *peerBench) openLive(ctx context.Context) (map[string]peerWorkload, error) {
	h, err := b.loadHelpdesk(ctx)
	if err != nil {
		return nil, err
	}
	latest := h.stored[int(h.latestPage()["number"][0])].UUID
	return map[string]peerWorkload{
		"live-page":      h.liveQuery(latest, fmt.Sprint(latestTickets, " limit ", issuePage)),
		"live-aggregate": h.liveQuery(latest, "select status, count(*), max(views) as views group by status"),
	}, nil
}

// liveQuery returns the workload for a query whose result has the views of the given ticket.
func (h *helpdesk) liveQuery(id, ql string) peerWorkload {
	// update stores more views than any ticket has had, and returns them as a JSON member.
	update := func(conn *client.Conn) ([]byte, error) {
		member := fmt.Appendf(nil, `"views":%d`, time.Now().UnixMicro())
		return member, h.user.Call(conn, http.MethodPut, h.user.Path("tickets", id), fmt.Appendf(nil, "{%s}", member), nil)
	}
	var stream *bufio.Reader
	var timeout *time.Timer // closes the stream
	subscribed := func(_ *rand.Rand, conn *client.Conn) error {
		want, err := update(conn)
		if err != nil {
			return err
		}
		timeout.Reset(client.Timeout)
		defer timeout.Stop()
		return readUntil(stream, want)
	}
	polling := func(_ *rand.Rand, conn *client.Conn) error {
		want, err := update(conn)
		if err != nil {
			return err
		}
		resp, err := fetch(conn, queryRequest(h.user, "tickets", ql, ""))
		if err != nil {
			return err
		}
		return readUntil(bufio.NewReader(bytes.NewReader(resp)), want)
	}
	around := func(ctx context.Context, isBaseline bool, measure func() error) error {
		if isBaseline {
			return measure()
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		timeout = time.AfterFunc(client.Timeout, cancel)
		body, err := openStream(ctx, h.user, h.user.Path("_changes")+"?strict=true&on="+url.QueryEscape("tickets:"+ql), "text/event-stream")
		if err != nil {
			return err
		}
		defer body.Close()
		stream = bufio.NewReader(body)
		if err := readUntil(stream, []byte("data: ")); err != nil {
			return err
		}
		timeout.Stop()
		return measure()
	}
	return peerWorkload{serial: true, trellis: peerOperation(subscribed), baseline: peerOperation(polling), around: around, description: "the write and the plain query"}
}

// readUntil consumes lines up to the first that contains want.
func readUntil(in *bufio.Reader, want []byte) error {
	for {
		line, err := in.ReadBytes('\n')
		if bytes.Contains(line, want) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("response lacks %s: %w: %.300s", want, err, line)
		}
	}
}
