package resttest

import (
	"archive/tar"
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// SiteClient deploys and requests the site of a sandbox.
type SiteClient struct {
	*apitest.Rest
	Host     string
	Requests *atomic.Int64 // selects the next node of a cluster
}

// SiteArchive returns an archive of a site. Its arguments are pairs of a file name and the file's
// contents.
func SiteArchive(t *testing.T, files ...string) string {
	t.Helper()
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for f := range slices.Chunk(files, 2) {
		if err := w.WriteHeader(&tar.Header{Name: f[0], Size: int64(len(f[1]))}); err != nil {
			t.Fatal(err)
		}
		_, _ = io.WriteString(w, f[1])
	}
	_ = w.Close()
	return archive.String()
}

// SendRaw sends a request line and headers to the site over a new connection. In a cluster, it uses
// each node in turn.
func (c SiteClient) SendRaw(request string, headers []string) apitest.Response {
	c.Helper()
	node := c.Server
	if c.Cluster != nil {
		node = c.Cluster.Servers[c.Requests.Add(1)%3]
	}
	conn, err := node.Dial(c.Context(), nil)
	if err != nil {
		c.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	_, _ = fmt.Fprintf(conn, "%s HTTP/1.1\r\n%s\r\n\r\n", request, strings.Join(headers, "\r\n"))
	resp, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: strings.Fields(request)[0]})
	if err != nil {
		c.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		c.Fatal(err)
	}
	return apitest.NewResponse(resp.StatusCode, resp.Header, text)
}
