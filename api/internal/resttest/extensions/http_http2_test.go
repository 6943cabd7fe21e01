package extensions_test

import (
	"net/http"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// TestClientsUseTheSelectedProtocol verifies that "make http2" does not fall back to HTTP/1.1.
func TestClientsUseTheSelectedProtocol(t *testing.T) {
	r := apitest.NewSharedRest(t)
	for name, client := range map[string]*http.Client{"default": http.DefaultClient, "new": {Transport: apitest.NewTransport()}} {
		resp, err := client.Get(r.URL + "/status")
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		client.CloseIdleConnections()
		if (resp.ProtoMajor == 2) != apitest.HTTP2() {
			t.Errorf("the %s client uses %s", name, resp.Proto)
		}
	}
}
