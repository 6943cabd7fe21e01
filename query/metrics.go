package query

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/metrics"
)

type counters struct{ queries, examined, rows, rejected, slow, inefficient, columns prometheus.Counter }

func newCounters(reg prometheus.Registerer) counters {
	return counters{
		queries:  metrics.Counter(reg, "trellis_queries_total", "Total number of queries executed, including plain collection listings."),
		examined: metrics.Counter(reg, "trellis_query_keys_examined_total", "Total number of keys examined by queries. Growth relative to the number of returned entities indicates a missing index; use explain=true to investigate."),
		rows:     metrics.Counter(reg, "trellis_query_rows_total", "Total number of entities returned by queries."),
		rejected: metrics.Counter(reg, "trellis_queries_rejected_total", "Total number of queries rejected because they would have examined too many keys."),
		slow:     metrics.Counter(reg, "trellis_queries_slow_total", "Total number of queries that ran longer than --slow-query. A sample of them is logged."),

		inefficient: metrics.Counter(reg, "trellis_queries_inefficient_total", "Total number of queries that examined many keys per result. trellis advice lists them."),
		columns:     metrics.Counter(reg, "trellis_queries_from_columns_total", "Total number of queries whose result came from the columns that the node caches in memory."),
	}
}

// count updates the metrics for a finished search.
func (c *counters) count(s *search, rejected bool) {
	c.queries.Inc()
	c.examined.Add(float64(s.meter.examined))
	c.rows.Add(float64(len(s.rows)))
	if s.usedColumns {
		c.columns.Inc()
	}
	if rejected {
		c.rejected.Inc()
	}
}
