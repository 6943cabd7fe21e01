// Package metrics provides convenience constructors for Prometheus metrics. Each Trellis package
// creates the metrics that it updates, and registers them with the registry of the server that it
// belongs to. There is no global registry, because one process can run several servers.
//
// Every function accepts a nil registerer. The metric can then still be updated, but it is not
// exported.
package metrics

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Counter creates and registers a counter.
func Counter(reg prometheus.Registerer, name, help string) prometheus.Counter {
	return promauto.With(reg).NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}

// CounterVec creates and registers a counter with labels. On a hot path, call WithLabelValues once
// and reuse the counter that it returns.
func CounterVec(reg prometheus.Registerer, name, help string, labels ...string) *prometheus.CounterVec {
	return promauto.With(reg).NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
}

// Gauge creates and registers a gauge.
func Gauge(reg prometheus.Registerer, name, help string) prometheus.Gauge {
	return promauto.With(reg).NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
}

// GaugeFunc registers a gauge whose value is obtained by calling the given function at each scrape.
func GaugeFunc[T int | int64](reg prometheus.Registerer, name, help string, value func() T) {
	promauto.With(reg).NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(value()) })
}

// Durations creates and registers a histogram of durations in seconds. Use [NewTimer] to update it.
//
// The buckets range from 0.1 ms to 10 s, with ten buckets per factor of ten (the R10 series of
// preferred numbers from ISO 3). With fewer buckets, the quantiles that Prometheus interpolates are
// often off by more than 10%.
func Durations(reg prometheus.Registerer, name, help string, labels ...string) *prometheus.HistogramVec {
	var buckets []float64
	for unit := time.Microsecond; unit < 100*time.Millisecond; unit *= 10 {
		for _, step := range []time.Duration{100, 125, 160, 200, 250, 315, 400, 500, 630, 800} {
			buckets = append(buckets, (step * unit).Seconds())
		}
	}
	return promauto.With(reg).NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: append(buckets, 10)}, labels)
}

// Timer records durations in one series of a histogram. It is safe for concurrent use.
type Timer func() prometheus.Observer

// NewTimer returns a timer for the given label values. Its time series is not created until the
// first observation, because unused series would otherwise make up most of the scraped output.
func NewTimer(durations *prometheus.HistogramVec, values ...string) Timer {
	return sync.OnceValue(func() prometheus.Observer { return durations.WithLabelValues(values...) })
}

// Observe records a duration. Only the first call allocates.
func (t Timer) Observe(d time.Duration) { t().Observe(d.Seconds()) }

// OnScrape registers a function that reports metrics at each scrape. Use it for values that must be
// read together, or for series that are added and removed at run time. The function must be safe
// for concurrent use.
func OnScrape(reg prometheus.Registerer, collect func(Scrape)) {
	if reg != nil {
		reg.MustRegister(collector(collect))
	}
}

type collector func(Scrape)

// Describe implements [prometheus.Collector]. It sends no descriptors, because the set of metrics
// can change between scrapes.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements [prometheus.Collector].
func (c collector) Collect(out chan<- prometheus.Metric) { c(out) }

// Scrape receives the metrics reported by a function registered with [OnScrape]. Its methods take
// labels as alternating names and values.
type Scrape chan<- prometheus.Metric

// Gauge reports the value of a gauge.
func (s Scrape) Gauge(name, help string, value float64, labels ...string) {
	s.send(prometheus.GaugeValue, name, help, value, labels)
}

// Counter reports the value of a counter.
func (s Scrape) Counter(name, help string, value float64, labels ...string) {
	s.send(prometheus.CounterValue, name, help, value, labels)
}

func (s Scrape) send(kind prometheus.ValueType, name, help string, value float64, pairs []string) {
	labels := prometheus.Labels{}
	for i := 0; i < len(pairs); i += 2 {
		labels[pairs[i]] = pairs[i+1]
	}
	s <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, labels), kind, value)
}
