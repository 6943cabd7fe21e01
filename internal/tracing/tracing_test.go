package tracing_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/internal/tracing"
)

// span is a span received by the test collector.
type span struct {
	Name, TraceID, SpanID, ParentSpanID string
	StartTimeUnixNano                   string
	Status                              struct{ Code int }
	Attributes                          []struct {
		Key   string
		Value struct{ StringValue, IntValue string }
	}
}

// collector is a fake OTLP collector.
type collector struct {
	mu    sync.Mutex
	spans map[string]span // received spans by name
}

func (c *collector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var m struct {
		ResourceSpans []struct{ ScopeSpans []struct{ Spans []span } }
	}
	if err := json.NewDecoder(r.Body).Decode(&m); err != nil || r.URL.Path != "/v1/traces" || r.Header.Get("Content-Type") != "application/json" {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range m.ResourceSpans[0].ScopeSpans[0].Spans {
		c.spans[s.Name] = s
	}
}

// TestTraceSpansMultipleNodes verifies that the spans of two nodes and a child span form a
// parent-child chain in the client's trace.
func TestTraceSpansMultipleNodes(t *testing.T) {
	c := &collector{spans: map[string]span{}}
	server := httptest.NewServer(c)
	defer server.Close()
	startTracer := func(node string, share float64) *tracing.Tracer {
		tracer, err := tracing.Start(tracing.Config{URL: server.URL, Node: node, SampleRatio: share, Log: slog.New(slog.NewTextHandler(io.Discard, nil))})
		if err != nil {
			t.Fatal(err)
		}
		return tracer
	}
	// With a sample ratio of 0, a request is traced only if its traceparent header requests
	// sampling.
	n1, n2 := startTracer("n1", 0), startTracer("n2", 0)
	request, forwarded, other := http.Header{}, http.Header{}, http.Header{}
	request.Set("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
	_, first := n1.StartRequest(context.Background(), request)
	first.Inject(forwarded)
	ctx, second := n2.StartRequest(context.Background(), forwarded)
	_, end := tracing.StartSpan(ctx, "write")
	end(errors.New("refused"))
	second.End("POST", "/there", "id-2", 200)
	first.End("POST", "/here", "id-1", 503)
	_, unasked := n1.StartRequest(context.Background(), other)
	unasked.End("GET", "/quiet", "id-3", 200)
	for _, tracer := range []*tracing.Tracer{n1, n2} {
		if err := tracer.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	here, there, write := c.spans["POST /here"], c.spans["POST /there"], c.spans["write"]
	if len(c.spans) != 3 || here.ParentSpanID != "b7ad6b7169203331" || there.ParentSpanID != here.SpanID || write.ParentSpanID != there.SpanID {
		t.Errorf("%+v", c.spans)
	}
	for name, s := range c.spans {
		if s.TraceID != "0af7651916cd43dd8448eb211c80319c" || len(s.StartTimeUnixNano) != 19 {
			t.Errorf("%s: %+v", name, s)
		}
	}
	if here.Status.Code != 2 || write.Status.Code != 2 || there.Status.Code != 0 {
		t.Errorf("status %d %d %d", here.Status.Code, write.Status.Code, there.Status.Code)
	}
	status := ""
	for _, a := range here.Attributes {
		if a.Key == "http.response.status_code" {
			status = a.Value.IntValue
		}
	}
	if status != "503" {
		t.Errorf("attributes %+v", here.Attributes)
	}
}

func TestNilTracerIsNoOp(t *testing.T) {
	var none *tracing.Tracer
	h := http.Header{}
	ctx, span := none.StartRequest(t.Context(), h)
	span.Inject(h)
	within, end := tracing.StartSpan(ctx, "write")
	end(nil)
	span.End("GET", "/", "id", 200)
	if within != t.Context() || len(h) != 0 || none.Close(ctx) != nil {
		t.Error("nil tracer is not a no-op")
	}
	for _, bad := range []tracing.Config{{}, {URL: "localhost:4318"}, {URL: "http://c", SampleRatio: 2}} {
		if bad.Check() == nil {
			t.Errorf("invalid config %+v was accepted", bad)
		}
	}
}
