package tracing

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	sdk "go.opentelemetry.io/otel/sdk/trace"
)

// exporter sends spans as JSON using OTLP over HTTP. It replaces the SDK's exporter, which depends
// on gRPC and would double the amount of code to compile.
type exporter struct {
	url    string
	client *http.Client
	log    *slog.Logger
	failed atomic.Bool
}

func newExporter(cfg *Config) *exporter {
	return &exporter{url: strings.TrimSuffix(cfg.URL, "/") + "/v1/traces", client: &http.Client{Timeout: 10 * time.Second}, log: cfg.Log.With("part", "tracing")}
}

// ExportSpans implements sdk.SpanExporter. It logs once when exports start to fail and once when
// they recover.
func (e *exporter) ExportSpans(ctx context.Context, spans []sdk.ReadOnlySpan) error {
	err := e.send(ctx, spans)
	if failed := err != nil; e.failed.Swap(failed) != failed {
		if failed {
			e.log.Warn("failed to export traces; dropping spans", "error", err)
		} else {
			e.log.Info("trace export recovered")
		}
	}
	return nil // The error is already logged, and the SDK would log it again.
}

// Shutdown implements sdk.SpanExporter.
func (e *exporter) Shutdown(context.Context) error {
	e.client.CloseIdleConnections()
	return nil
}

func (e *exporter) send(ctx context.Context, spans []sdk.ReadOnlySpan) (err error) {
	if len(spans) == 0 {
		return nil
	}
	text, err := json.Marshal(newMessage(spans))
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, e.url, bytes.NewReader(text))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := e.client.Do(req)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, resp.Body.Close()) }()
	if _, err := io.CopyN(io.Discard, resp.Body, 64<<10); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("trace collector %s returned status %s", e.url, resp.Status)
	}
	return nil
}

// These types are the JSON encoding of
// opentelemetry.proto.collector.trace.v1.ExportTraceServiceRequest. IDs are encoded in hexadecimal
// and 64-bit integers as strings.
type (
	message struct {
		ResourceSpans []resourceSpans `json:"resourceSpans"`
	}
	resourceSpans struct {
		Resource   map[string][]pair `json:"resource"`
		ScopeSpans []scopeSpans      `json:"scopeSpans"`
	}
	scopeSpans struct {
		Scope map[string]string `json:"scope"`
		Spans []span            `json:"spans"`
	}
	span struct {
		TraceID    string         `json:"traceId"`
		SpanID     string         `json:"spanId"`
		Parent     string         `json:"parentSpanId,omitempty"`
		Name       string         `json:"name"`
		Kind       int            `json:"kind"`
		Start      string         `json:"startTimeUnixNano"`
		End        string         `json:"endTimeUnixNano"`
		Attributes []pair         `json:"attributes,omitempty"`
		Status     map[string]any `json:"status,omitempty"`
	}
	pair struct {
		Key   string         `json:"key"`
		Value map[string]any `json:"value"`
	}
)

// newMessage builds the export request for spans, which must all come from the same tracer.
func newMessage(spans []sdk.ReadOnlySpan) message {
	list := make([]span, len(spans))
	for i, s := range spans {
		list[i] = span{
			TraceID: s.SpanContext().TraceID().String(), SpanID: s.SpanContext().SpanID().String(), Name: s.Name(), Kind: int(s.SpanKind()),
			Start: nanos(s.StartTime()), End: nanos(s.EndTime()), Attributes: pairs(s.Attributes()),
		}
		if s.Parent().HasSpanID() {
			list[i].Parent = s.Parent().SpanID().String()
		}
		if s.Status().Code != 0 {
			list[i].Status = map[string]any{"code": otlpError, "message": s.Status().Description}
		}
	}
	return message{[]resourceSpans{{
		Resource:   map[string][]pair{"attributes": pairs(spans[0].Resource().Attributes())},
		ScopeSpans: []scopeSpans{{Scope: map[string]string{"name": scope}, Spans: list}},
	}}}
}

// otlpError is the OTLP value STATUS_CODE_ERROR, the only span status that Trellis sets.
const otlpError = 2

func nanos(t time.Time) string { return strconv.FormatInt(t.UnixNano(), 10) }

func pairs(list []attribute.KeyValue) []pair {
	out := make([]pair, len(list))
	for i, a := range list {
		value := map[string]any{"stringValue": a.Value.String()}
		if a.Value.Type() == attribute.INT64 {
			value = map[string]any{"intValue": a.Value.String()}
		}
		out[i] = pair{string(a.Key), value}
	}
	return out
}
