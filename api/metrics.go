package api

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/metrics"
)

// serverMetrics holds the metrics that a [Server] updates.
type serverMetrics struct {
	panics    prometheus.Counter
	requests  *prometheus.CounterVec
	durations *prometheus.HistogramVec
	unrouted  *wire.Timings // requests that were rejected before they reached a route
	site      *wire.Timings // requests for static sites
	forwarded *wire.Timings // requests that another node handled

	http1Requests, http2Requests prometheus.Counter
	failedHandshakes             prometheus.Counter
	floods                       prometheus.Counter
	protocolErrors               prometheus.Counter
	abortedStreams               prometheus.Counter
}

func newServerMetrics(reg prometheus.Registerer) serverMetrics {
	m := serverMetrics{
		panics:   metrics.Counter(reg, "trellis_http_panics_total", "Requests that caused a panic. Every panic is a bug."),
		requests: metrics.CounterVec(reg, "trellis_http_requests_total", "Requests by route, including requests that the route rejected. Requests with no route or with invalid credentials are counted only in http_responses_total.", "method", "route"),
		durations: metrics.Durations(reg, "trellis_http_request_duration_seconds", "Time from receiving the request headers until the response was ready to send, by route and status class. "+
			"The route is \"forwarded\" if another node handled the request, and \"none\" if the request was rejected before routing or had invalid credentials.", "method", "route", "class"),
	}
	byProtocol := metrics.CounterVec(reg, "trellis_http_protocol_requests_total", "Requests received, by HTTP version. Requests from other nodes use http/1.1.", "protocol")
	m.http1Requests, m.http2Requests = byProtocol.WithLabelValues(alpnHTTP1), byProtocol.WithLabelValues(alpnHTTP2)
	m.failedHandshakes = metrics.Counter(reg, "trellis_http_tls_handshake_failures_total", "TLS handshakes with API clients that failed or timed out.")
	m.floods = metrics.Counter(reg, "trellis_http2_floods_total", "HTTP/2 connections that were closed because the client sent too many frames without completing requests.")
	m.protocolErrors = metrics.Counter(reg, "trellis_http2_protocol_errors_total", "Invalid or unexpected HTTP/2 frames received.")
	m.abortedStreams = metrics.Counter(reg, "trellis_http2_aborted_streams_total", "HTTP/2 responses that were not completed because of a timeout, an error, overload or a reset by the client.")
	m.unrouted, m.forwarded = m.timings("any", "none"), m.timings("any", "forwarded")
	m.site = m.timings("any", siteRoute)
	return m
}

// instrument resolves the metric series of every route in advance, so that requests do not need to
// look up labels.
func (m *serverMetrics) instrument(t *tables) {
	for _, known := range []map[string]*endpoint{t.top.known, t.applications.known, {"": t.data}} {
		for _, e := range known {
			for method, r := range e.routes {
				r.requests, r.timings = m.requests.WithLabelValues(method, r.Path), m.timings(method, r.Path)
			}
		}
	}
}

func (m *serverMetrics) timings(method, route string) *wire.Timings {
	t := new(wire.Timings)
	for class := range t {
		t[class] = metrics.NewTimer(m.durations, method, route, statusClass(class))
	}
	return t
}

func statusClass(class int) string { return strconv.Itoa(class) + "xx" }

// exportPools registers the metrics of the server's pools.
func (s *Server) exportPools(reg prometheus.Registerer) {
	s.cfg.Resources.Memory.Export(reg, "memory_bytes")
	s.cfg.Resources.CPU.Export(reg, "cpu")
	s.open.Export(reg, "connections")
	s.limits.Streams.Export(reg, "streams")
}

// collect reports the metrics that are read from the server's state at each scrape.
func (s *Server) collect(out metrics.Scrape) {
	out.Gauge("trellis_http_connections", "Open API connections. An HTTP/2 connection with several requests in progress counts once for each. Forwarded requests, large headers and HTTP/2 request bodies count additionally.", float64(s.open.Used()))
	out.Gauge("trellis_http2_connections", "Open HTTP/2 connections.", float64(s.http2.conns.Load()))
	out.Gauge("trellis_http_streams", "Change streams and long polls that the node serves or relays, and requests to its running actions and endpoints or for new thumbnails. Streams are not counted as open connections.", float64(s.limits.Streams.Used()))
	requests := s.limits.Running.Stats()
	out.Gauge("trellis_http_running_requests", "Requests whose handlers are running, except for those that await a body, an action, a thumbnail or a change.", float64(requests.Running))
	out.Gauge("trellis_http_waiting_requests", "Requests that wait because their address has too many running requests.", float64(requests.Waiting))
	out.Counter("trellis_http_low_memory_rejections_total", "Connections that were rejected or closed because the live heap was near the memory limit.", float64(s.shedConns.Load()))
	out.Counter("trellis_http_truncated_entities_total", "Written entities that were returned without their properties, for lack of memory or in the response to a retry.", float64(s.limits.Stats.Truncated.Load()))
	if parts := s.parts.Load(); parts != nil {
		out.Counter("trellis_http_rate_limited_total", "Requests rejected with 429 because they exceeded the rate limit of an application or organization.", float64(parts.meter.Rejected()))
	}
	for class := 1; class < len(s.counts); class++ {
		out.Counter("trellis_http_responses_total", "Responses by status class.", float64(s.counts[class].Load()), "class", statusClass(class))
	}
}
