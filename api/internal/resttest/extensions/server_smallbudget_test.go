package extensions_test

import (
	"compress/gzip"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api"
	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestLargestOperationsSucceedWithASmallBudget(t *testing.T) {
	if testing.Short() {
		t.Skip("sends requests and reads responses of the maximum size")
	}
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		s, err := apitest.OpenWith(t.TempDir(), apitest.Options{Simulated: true, Config: func(c *server.Config) {
			server.MemoryBudget{Bytes: 384 << 20}.ScalePools(c)
		}})
		if err != nil {
			t.Fatal(err)
		}
		apitest.Cleanup(t, func() {
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		})
		r := &apitest.Rest{T: t, Server: s, Token: s.Admin}
		wantOK := func(minBytes int, method, path, body string, headers ...string) {
			t.Helper()
			status, _, text := r.Exchange(method, r.App+path, body, headers...)
			if status != http.StatusOK || len(text) < minBytes {
				t.Fatalf("%s %s: status %d, %d bytes, want at least %d: %.300s", method, path, status, len(text), minBytes, text)
			}
		}

		// The largest entity is validated against a schema. Its body is close to the limit both
		// before and after decompression.
		r.OK("PUT", "/notes/_settings", `{"schema":{"properties":{"b":{"type":"string"}}}}`)
		const size = command.MaxEntity - 1000
		padding := strings.Repeat(" ", api.DefaultConfig().BodyBytes-size-4<<10)
		var body strings.Builder
		z, _ := gzip.NewWriterLevel(&body, gzip.NoCompression)
		_, err = io.WriteString(z, `{"b":"`+strings.Repeat("-", size)+`"`+padding+`}`)
		if err := errors.Join(err, z.Close()); err != nil {
			t.Fatal(err)
		}
		wantOK(size, "POST", "/notes", body.String(), "Content-Encoding", "gzip")

		wantOK(size, "GET", "/notes/_changes", "")

		// Each selected column adds a copy of the property to the response.
		const columns = wire.MaxResponseBytes/size - 2
		wantOK(columns*size, "GET", "/notes?ql=select+b"+strings.Repeat(",b", columns-1), "")

		budget := s.Resources.NewBudget(fairshare.Address(netip.Addr{}).In(uint32(entity.FirstApp)))
		defer budget.Close()
		if err := budget.Charge(t.Context(), query.MaxMemory); err != nil {
			t.Errorf("the memory for the largest query was denied: %v", err)
		}
	})
}
