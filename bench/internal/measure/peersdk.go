package measure

import (
	"bufio"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/server"
)

//go:embed peersdk.js
var sdkScript string

// openSDK returns a user's requests through the SDK that the server serves, and through a plain
// fetch in the same Node.js process. The CPU times include that process.
func (b *peerBench) openSDK(ctx context.Context) (map[string]peerWorkload, error) {
	h, err := b.loadHelpdesk(ctx)
	if err != nil {
		return nil, err
	}
	node := exec.CommandContext(ctx, "node", "--input-type=module", "--eval", sdkScript)
	node.Env = append(os.Environ(), "BENCH_URL=http://"+h.user.Addr+h.user.Path(), "BENCH_TOKEN="+h.user.Token)
	node.Stderr = os.Stderr
	in, inErr := node.StdinPipe()
	out, outErr := node.StdoutPipe()
	if err := errors.Join(inErr, outErr, node.Start()); err != nil {
		return nil, fmt.Errorf("start Node.js: %w", err)
	}
	b.Cleanups = append(b.Cleanups, func() {
		_ = node.Process.Kill() // The process may have exited already.
		_ = node.Wait()
	})
	withNode := func() []server.Usage {
		usage := b.FirstNodeUsage()
		if len(usage) > 0 {
			usage[0].CPU += server.TreeCPUTime(node.Process.Pid)
		}
		return usage
	}
	results := bufio.NewReader(out)
	// The function next returns the argument of a request in JSON, and the expected result.
	compare := func(name string, next func(*rand.Rand) ([]byte, expectedValues)) peerWorkload {
		through := func(library string) peerOperation {
			return func(rng *rand.Rand, _ *client.Conn) error {
				argument, want := next(rng)
				if _, err := fmt.Fprintf(in, "[\"%s %s\",%s]\n", library, name, argument); err != nil {
					return err
				}
				result, err := results.ReadBytes('\n')
				if err != nil {
					return err
				}
				return want.check(result)
			}
		}
		return peerWorkload{serial: true, server: &peerServer{usage: withNode}, trellis: through("sdk"), baseline: through("fetch"),
			description: "a plain fetch; both CPU times include Node.js"}
	}
	page := h.latestPage()
	return map[string]peerWorkload{
		"sdk-get": compare("get", func(rng *rand.Rand) ([]byte, expectedValues) {
			n := h.randomTicket(rng)
			return fmt.Appendf(nil, "%q", h.stored[n].UUID), expectedValues{"number": {float64(n)}}
		}),
		"sdk-page":   compare("page", func(*rand.Rand) ([]byte, expectedValues) { return []byte("null"), page }),
		"sdk-create": compare("create", h.newTicket),
	}, harness.Send(ctx, h.admin, http.MethodPut, newTickets+"/_settings", ticketSettings, nil)
}
