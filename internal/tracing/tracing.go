// Package tracing records OpenTelemetry spans for a request on every node that handles it.
//
// A request with a W3C traceparent header continues the client's trace. Spans are buffered in a
// bounded queue, so a slow or unavailable collector causes spans to be dropped but never delays a
// request.
package tracing

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/trellisdb/trellis/internal/setting"
)

// Config configures a [Tracer]. URL and Log are required.
type Config struct {
	URL         string  `key:"traces-to" help:"URL of an OpenTelemetry collector (OTLP over HTTP), such as http://127.0.0.1:4318 (default: tracing is disabled)"`
	SampleRatio float64 `key:"traces-share" default:"1" range:"0,1" requires:"traces-to" help:"fraction of requests to trace, from 0 to 1; a request that is part of a client's trace follows the client's sampling decision"`

	Node    string // name of the node
	Version string
	Log     *slog.Logger
}

// Check returns an error if the URL or the sample ratio is invalid.
func (c *Config) Check() error {
	if !isHTTPURL(c.URL) {
		return fmt.Errorf("invalid collector URL %q: must be an HTTP or HTTPS URL, such as http://127.0.0.1:4318", c.URL)
	}
	return setting.Of(c).Check()
}

// isHTTPURL reports whether text is an HTTP or HTTPS URL with a host.
func isHTTPURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	return u.Host != "" && (u.Scheme == "http" || u.Scheme == "https")
}

// Tracer creates spans for requests. It is safe for concurrent use. A nil Tracer records nothing.
type Tracer struct {
	provider *sdk.TracerProvider
	tracer   trace.Tracer
}

const scope = "github.com/trellisdb/trellis"

var w3c propagation.TraceContext

// Start validates cfg and returns a new tracer. The caller must call [Tracer.Close] when done.
func Start(cfg Config) (*Tracer, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	res := resource.NewSchemaless(attribute.String("service.name", "trellis"), attribute.String("service.version", cfg.Version), attribute.String("service.instance.id", cfg.Node))
	provider := sdk.NewTracerProvider(
		sdk.WithResource(res),
		sdk.WithSampler(sdk.ParentBased(sdk.TraceIDRatioBased(cfg.SampleRatio))),
		sdk.WithBatcher(newExporter(&cfg)),
	)
	return &Tracer{provider: provider, tracer: provider.Tracer(scope)}, nil
}

// Close flushes the queued spans and stops the tracer. It returns early if ctx is canceled.
func (t *Tracer) Close(ctx context.Context) error {
	if t == nil {
		return nil
	}
	if err := t.provider.Shutdown(ctx); err != nil && !errors.Is(err, context.Canceled) {
		return fmt.Errorf("flush traces: %w", err)
	}
	return nil
}

// Span records the handling of a request on one node. The methods of a nil Span do nothing.
type Span struct {
	ctx  context.Context
	span trace.Span
}

// Header provides access to the headers of an HTTP request.
type Header interface {
	Get(name string) string
	Set(name, value string)
}

// StartRequest starts the span for a request. The returned context carries the span, so that child
// spans can be created from it.
func (t *Tracer) StartRequest(ctx context.Context, request Header) (context.Context, *Span) {
	if t == nil {
		return ctx, nil
	}
	ctx, span := t.tracer.Start(w3c.Extract(ctx, carrier{request}), "request", trace.WithSpanKind(trace.SpanKindServer))
	return ctx, &Span{ctx, span}
}

// Inject adds the span's trace context to the headers of a forwarded request, so that the other
// node continues the trace.
func (s *Span) Inject(request Header) {
	if s != nil {
		w3c.Inject(s.ctx, carrier{request})
	}
}

// End finishes the span. The route argument is the pattern of the matched route, or "" if no route
// matched.
func (s *Span) End(method, route, id string, status int) {
	if s == nil {
		return
	}
	if s.span.IsRecording() {
		s.span.SetName(strings.TrimSpace(method + " " + route))
		s.span.SetAttributes(attribute.String("http.request.method", method), attribute.String("http.route", route),
			attribute.Int("http.response.status_code", status), attribute.String("trellis.request", id))
		if status >= 500 {
			s.span.SetStatus(codes.Error, "")
		}
	}
	s.span.End()
}

// StartSpan starts a child span if ctx belongs to a traced request. The caller must call end with
// the operation's error, which may be nil.
func StartSpan(ctx context.Context, name string) (spanCtx context.Context, end func(error)) {
	parent := trace.SpanFromContext(ctx)
	if !parent.IsRecording() {
		return ctx, func(error) {}
	}
	ctx, span := parent.TracerProvider().Tracer(scope).Start(ctx, name)
	return ctx, func(err error) {
		if err != nil {
			span.SetStatus(codes.Error, err.Error())
		}
		span.End()
	}
}

// carrier adapts a [Header] to propagation.TextMapCarrier.
type carrier struct{ Header }

// Keys implements propagation.TextMapCarrier.
func (c carrier) Keys() []string { return w3c.Fields() }
