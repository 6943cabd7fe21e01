package measure

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"math/rand/v2"
	"net/http"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// openCLI returns commands of the server's binary, and the requests that do the same work. The CPU
// times are the server's, so only the latencies include the start of the command.
func (b *peerBench) openCLI(ctx context.Context) (map[string]peerWorkload, error) {
	h, err := b.deployTicketFunctions(ctx)
	if err != nil {
		return nil, err
	}
	want := h.latestPage()
	call := func(*rand.Rand, *client.Conn) error {
		out, err := b.clientCommand(ctx, h.admin.Target, "call", "page", "--as", "user")
		if err != nil {
			return err
		}
		var compact bytes.Buffer
		if err := json.Compact(&compact, out); err != nil {
			return err
		}
		return want.check(compact.Bytes())
	}
	export := func(condition string, out io.Writer) error {
		file, err := b.clientCommand(ctx, h.admin.Target, "export", "--collection", "tickets", "--format", "csv", "--ql", condition, "--output", "-")
		if err != nil {
			return err
		}
		_, err = out.Write(file)
		return err
	}
	const description = "the REST request"
	return map[string]peerWorkload{
		"cli-call": {serial: true, trellis: peerOperation(call), description: description,
			baseline: constantRequests(h.user.Request(http.MethodPost, h.user.Path("_functions", "page"), []byte("{}")), want)},
		"cli-export": {operations: rangeExports, trellis: h.exports(bulkTickets, export), description: description,
			baseline: h.exports(bulkTickets, h.exportOverREST(ctx))},
	}, b.signInSuperuser()
}
