package extensions_test

import (
	"archive/zip"
	"bytes"
	"context"
	"io"
	"net/http"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func envFor(w *resttest.TransferEnv, app, method, path, body string) string {
	w.Helper()
	id, _ := w.Must(method, "/acme/"+app+path, w.Admin, body).Entity()["uuid"].(string)
	return id
}

// unzip returns the content of the only file in a zip archive.
func unzip(t *testing.T, b []byte) string {
	t.Helper()
	z, err := zip.NewReader(bytes.NewReader(b), int64(len(b)))
	if err != nil || len(z.File) != 1 {
		t.Fatalf("zip: %v", err)
	}
	f, err := z.File[0].Open()
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	text, err := io.ReadAll(f)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// abortExport starts an export and disconnects after reading a few bytes.
func abortExport(ctx context.Context, w *resttest.TransferEnv, cancel func()) {
	w.Helper()
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, w.URL+"/acme/shop/export?format=ndjson", nil)
	if err != nil {
		w.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+w.Admin)
	transport := apitest.NewTransport()
	transport.DisableKeepAlives = true
	client := &http.Client{Transport: transport}
	resp, err := client.Do(req)
	if err != nil {
		w.Fatal(err)
	}
	if _, err := io.ReadFull(resp.Body, make([]byte, 100)); err != nil && resp.StatusCode == 200 {
		w.Error(err)
	}
	cancel()
	_ = resp.Body.Close() // The error is irrelevant because the response was aborted.
}
