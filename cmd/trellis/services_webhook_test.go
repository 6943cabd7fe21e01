package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	standard "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
)

// receiverConfig is an nginx configuration with a small body limit and a maintenance mode. Its
// parameters are the address, the certificate, the key, the directory and the application's URL.
const receiverConfig = `daemon off; master_process off; pid pid; events {}
http {
	access_log off;
	client_body_temp_path body; proxy_temp_path proxy;
	fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
	server {
		listen %s ssl http2;
		ssl_certificate %s;
		ssl_certificate_key %s;
		client_max_body_size 8k;
		location / {
			if (-f %s/maintenance) {
				add_header Retry-After 1800 always;
				return 503;
			}
			proxy_pass %s;
		}
	}
}`

// nginxReceiver is an HTTPS webhook receiver: nginx, in front of an application that verifies
// signatures with the library of Standard Webhooks.
type nginxReceiver struct {
	url, cert, dir string
	verifier       atomic.Pointer[standard.Webhook]
	names          sync.Map // set of the names of the entities in verified messages
}

func startNginxReceiver(t *testing.T) *nginxReceiver {
	t.Helper()
	cert, key, _ := writeCertificate(t)
	addr := nodetest.FreeAddr(t)
	r := &nginxReceiver{url: "https://" + addr + "/hook", cert: cert, dir: t.TempDir()}
	application := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if err := r.receive(req); err != nil {
			t.Errorf("receive webhook: %v", err)
			w.WriteHeader(http.StatusBadRequest)
		}
	}))
	t.Cleanup(application.Close)
	config := writeServiceFile(t, r.dir, "nginx.conf", fmt.Sprintf(receiverConfig, addr, cert, key, r.dir, application.URL))
	isListening := func() bool {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return false
		}
		conn.Close()
		return true
	}
	startService(t, isListening, "nginx", "-e", "stderr", "-p", r.dir, "-c", config)
	return r
}

func (r *nginxReceiver) receive(req *http.Request) error {
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return err
	}
	if err := r.verifier.Load().Verify(body, req.Header); err != nil {
		return err
	}
	var message struct {
		Changes []struct{ Set struct{ Name string } }
	}
	if err := json.Unmarshal(body, &message); err != nil {
		return err
	}
	for _, change := range message.Changes {
		r.names.Store(change.Set.Name, true)
	}
	return nil
}

func (r *nginxReceiver) has(name string) bool {
	_, found := r.names.Load(name)
	return found
}

// webhookStatus holds the fields of a webhook that the tests read.
type webhookStatus struct {
	UUID, Secret, LastError string
	NextAttempt             int64
}

// webhookCall sends a request for a webhook of acme/sandbox, or for all of them if id is empty.
func (p *process) webhookCall(method, id, body string) webhookStatus {
	p.t.Helper()
	var res struct{ Data webhookStatus }
	text := p.superuserCall(method, strings.TrimSuffix("/management/orgs/acme/apps/sandbox/webhooks/"+id, "/"), body)
	if err := json.Unmarshal(text, &res); err != nil {
		p.t.Fatal(err)
	}
	return res.Data
}

// subscribe creates a webhook for the collection "notes", and returns its ID.
func (r *nginxReceiver) subscribe(p *process) string {
	p.t.Helper()
	hook := p.webhookCall("POST", "", fmt.Sprintf(`{"url":%q,"collection":"notes"}`, r.url))
	verifier, err := standard.NewWebhook(hook.Secret)
	if err != nil {
		p.t.Fatal(err)
	}
	r.verifier.Store(verifier)
	return hook.UUID
}

// awaitWebhookError waits until the last error of a webhook contains text.
func (p *process) awaitWebhookError(id, text string) (hook webhookStatus) {
	p.t.Helper()
	waittest.Until(p.t, "the webhook fails with "+text, func() bool {
		hook = p.webhookCall("GET", id, "")
		return strings.Contains(hook.LastError, text)
	}, &hook)
	return hook
}

func TestServiceNginxReceivesWebhooks(t *testing.T) {
	startServiceTest(t, "nginx")
	r, untrusted := startNginxReceiver(t), startNginxReceiver(t)
	p := startServiceClient(t, t.TempDir(), "TRELLIS_PUSH_CA_FILE="+r.cert, "TRELLIS_WEBHOOKS_ALLOW_LOCALHOST=true")
	p.putNote("earlier")
	id, untrustedID := r.subscribe(p), untrusted.subscribe(p)
	p.putNote("first")
	waittest.Until(t, "a signed message arrives", func() bool { return r.has("first") })
	p.awaitWebhookError(untrustedID, "certificate")
	if untrusted.has("first") {
		t.Error("a receiver with an untrusted certificate got a message")
	}

	// Without Retry-After, the backoff is at most five minutes.
	earliest := time.Now().Add(30 * time.Minute).UnixMilli()
	maintenance := writeServiceFile(t, r.dir, "maintenance", "")
	p.putNote("delayed")
	if hook := p.awaitWebhookError(id, "503"); hook.NextAttempt < earliest {
		t.Errorf("the next attempt is at %d, but Retry-After asks for %d", hook.NextAttempt, earliest)
	}

	// Together, the waiting notes exceed the body limit of nginx.
	names := []string{"delayed", "a", "b", "c", "d"}
	for _, name := range names[1:] {
		p.superuserCall("PUT", "/acme/sandbox/notes/"+name, `{"text":"`+strings.Repeat("x", 3000)+`"}`)
	}
	if err := os.Remove(maintenance); err != nil {
		t.Fatal(err)
	}
	p.webhookCall("PUT", id, `{"paused":false}`)
	for _, name := range names {
		waittest.Until(t, "the note "+name+" arrives", func() bool { return r.has(name) })
	}
}
