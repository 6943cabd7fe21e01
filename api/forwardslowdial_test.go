package api

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestSlowDialIsRetriedWhileTheNodeIsAlive(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, body         string
		live               []string
		slowDials          int32
		status, dials, run int32
	}{
		{"small body", "{}", []string{"slow"}, 2, 200, 3, 1},
		{"streamed body", fmt.Sprintf(`{"a":%q}`, strings.Repeat("x", 2*bulkBytes)), []string{"slow"}, 2, 200, 3, 1},
		{"node never connects", "{}", []string{"slow"}, 100, 503, forwardRounds, 0},
		{"node is down", "{}", nil, 100, 503, 1, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var calls, dials atomic.Int32
			peers := testPeers{}
			peers.add(t, "slow", func(p *stubs) { setData(p, echoBody(&calls)) })
			origin := start(t, func(c *Config, p *stubs) {
				c.DialTimeout = time.Millisecond
				setData(p, alwaysNotHere)
				p.LivePeers = tc.live
				p.ForwardTargets = func(error) []string { return []string{"slow"} }
				p.Dial = func(ctx context.Context, node string) (net.Conn, error) {
					if dials.Add(1) > tc.slowDials {
						return peers.dial(ctx, node)
					}
					<-ctx.Done()
					return nil, ctx.Err()
				}
			})
			a := origin.send(t, "POST", "/acme/shop/items", "Content-Type: application/json\r\n", tc.body)
			if int32(a.status) != tc.status || dials.Load() != tc.dials || calls.Load() != tc.run {
				t.Errorf("got status %d after %d dials and %d calls, want %d, %d and %d", a.status, dials.Load(), calls.Load(), tc.status, tc.dials, tc.run)
			}
			if a.status == 200 && a.fields["body"] != tc.body {
				t.Errorf("the node received another body: %.200s", a.body)
			}
		})
	}
}
