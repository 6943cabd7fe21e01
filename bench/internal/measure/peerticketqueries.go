package measure

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	_ "time/tzdata" // The machine may lack a time zone database.

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/data"
)

const (
	ticketZone = "America/New_York"

	// These are ranks in the Zipf distribution. The common word occurs in about 40% of the tickets,
	// and the rare word in 0.04%.
	commonWordRank = 5
	firstWordRank  = 20
	secondWordRank = 50
	rareWordRank   = 10_000
)

var ticketWorkloads = []string{"ticket-count", "sum-by-status", "avg-by-agent", "sum-by-month", "sum-of-month", "filtered-page",
	"search-common", "search-two-words", "search-two-letters", "search-rare",
	"small-sum", "small-page", "decimal-sum", "two-groups", "or-not-count", "or-not-page"}

// tenantQueries builds the queries of one account, and computes their results from its tickets.
type tenantQueries struct {
	caller  client.Target
	from    string   // the SQL equivalent of the collection and its rule
	tickets []ticket // newest first
}

// queriesOf returns the queries of largeTenant or smallTenant. The SQL has the account as a
// constant, so that PostgreSQL plans for that tenant's size.
func (h *helpdesk) queriesOf(account int) tenantQueries {
	callers := []client.Target{largeTenant: h.user, smallTenant: h.small}
	return tenantQueries{callers[account], " from tickets where account = '" + h.accounts[account] + "' ", h.ticketsOf(account)}
}

// where returns a copy of q that computes results only from the matching tickets.
func (q tenantQueries) where(matches func(ticket) bool) tenantQueries {
	q.tickets = slices.DeleteFunc(slices.Clone(q.tickets), func(t ticket) bool { return !matches(t) })
	return q
}

func (q tenantQueries) workload(ql, params, sql string, want expectedValues) peerWorkload {
	return peerWorkload{trellis: constantRequests(queryRequest(q.caller, "tickets", ql, params), want),
		baseline: constantRequests(sqlRequest(nil), want), sql: sqlList(sql), excludesHandler: true}
}

// aggregate returns a query whose text, apart from the table, is also valid SQL.
func (q tenantQueries) aggregate(columns, condition, groups string, want expectedValues) peerWorkload {
	ql, sql := "select "+columns, "select "+columns+q.from
	if condition != "" {
		ql += " where " + condition
		sql += "and (" + condition + ")"
	}
	if groups != "" {
		ql += " group by " + groups
		sql += " group by " + groups + " order by " + groups
	}
	return q.workload(ql, "", sql, want)
}

// firstPage returns the tickets with the lowest ranks. Among equals, newer ones come first.
func (q tenantQueries) firstPage(rank func(ticket) int64) expectedValues {
	ranked := slices.Clone(q.tickets)
	slices.SortStableFunc(ranked, func(a, b ticket) int { return cmp.Compare(rank(a), rank(b)) })
	want := expectedValues{"number": nil}
	for _, t := range ranked[:min(issuePage, len(ranked))] {
		want["number"] = append(want["number"], float64(t.number))
	}
	return want
}

// page returns a query whose result is [tenantQueries.firstPage].
func (q tenantQueries) page(ql, sql string, rank func(ticket) int64) peerWorkload {
	sql = fmt.Sprint("select uuid, created, modified, ", ticketColumns, q.from, "and ", sql, " limit ", issuePage)
	return q.workload(ql, fmt.Sprint("limit=", issuePage), sql, q.firstPage(rank))
}

// search returns a ranked search whose last word is a prefix. All titles have the same length, as
// do all bodies, so the rank depends only on whether the title has all words.
func (q tenantQueries) search(words ...string) peerWorkload {
	hasAll := func(text string) bool {
		return !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(" "+text, " "+word) })
	}
	sql := fmt.Sprintf("words @@ '%s:*' order by words @@ '%s:*A' desc, number desc", strings.Join(words, " & "), strings.Join(words, ":A & "))
	matches := q.where(func(t ticket) bool { return hasAll(t.title + " " + t.body) })
	return matches.page("search('"+strings.Join(words, " ")+"', title, body)", sql, func(t ticket) int64 {
		if hasAll(t.title) {
			return 0
		}
		return 1
	})
}

// ticketGroups holds one element for each group, in ascending order of the keys.
type ticketGroups struct{ keys, counts, minutes, averages, costs []float64 }

func (q tenantQueries) groupBy(key func(ticket) int) (g ticketGroups) {
	type totals struct{ count, minutes, cents int }
	groups := map[int]totals{}
	for _, t := range q.tickets {
		k := key(t)
		sum := groups[k]
		groups[k] = totals{sum.count + 1, sum.minutes + t.minutes, sum.cents + t.cents}
	}
	for _, k := range slices.Sorted(maps.Keys(groups)) {
		sum := groups[k]
		g.keys = append(g.keys, float64(k))
		g.counts = append(g.counts, float64(sum.count))
		g.minutes = append(g.minutes, float64(sum.minutes))
		g.averages = append(g.averages, float64(sum.minutes)/float64(sum.count))
		g.costs = append(g.costs, float64(sum.cents)/100)
	}
	return g
}

func (q tenantQueries) count(condition string) peerWorkload {
	return q.aggregate("count(*) as tickets", condition, "", expectedValues{"tickets": {float64(len(q.tickets))}})
}

func (q tenantQueries) sumByMonth(zone *time.Location) peerWorkload {
	months := q.groupBy(func(t ticket) int {
		year, month, _ := t.opened.In(zone).Date()
		return int(time.Date(year, month, 1, 0, 0, 0, 0, zone).UnixMilli())
	})
	sums := "select date_trunc('month', opened, '" + zone.String() + "') as start, sum(minutes) as result" + q.from + "group by start"
	return q.workload("select month(opened, '"+zone.String()+"'), sum(minutes) as result group by month", "",
		"select (extract(epoch from start) * 1000)::bigint as month, result from ("+sums+") s order by start",
		expectedValues{"month": months.keys, "result": months.minutes})
}

func (q tenantQueries) sumOfMonth() peerWorkload {
	const columns = "select agent, sum(minutes) as result"
	start := time.Date(ticketYear, time.June, 1, 0, 0, 0, 0, time.UTC)
	end := start.AddDate(0, 1, 0)
	agents := q.where(func(t ticket) bool { return t.opened.Month() == start.Month() }).groupBy(agentOf)
	return q.workload(fmt.Sprintf("%s where opened >= %d and opened < %d group by agent", columns, start.UnixMilli(), end.UnixMilli()), "",
		fmt.Sprintf("%s%sand opened >= '%s' and opened < '%s' group by agent order by agent", columns, q.from, start.Format(time.RFC3339), end.Format(time.RFC3339)),
		expectedValues{"result": agents.minutes})
}

func statusOf(t ticket) int      { return t.status }
func agentOf(t ticket) int       { return t.agent }
func latestFirst(t ticket) int64 { return -t.opened.UnixMilli() }

// openTickets returns aggregates, filtered pages and searches under an owner rule.
func (b *peerBench) openTickets(ctx context.Context) (map[string]peerWorkload, error) {
	h, err := b.loadHelpdesk(ctx)
	if err != nil {
		return nil, err
	}
	zone, err := time.LoadLocation(ticketZone)
	if err != nil {
		return nil, err
	}
	const (
		byOpened   = " order by opened desc"
		isOpen     = "status = 'open'"
		twoFilters = isOpen + " and agent = 'agent-07'"
		orNot      = "(agent = 'agent-07' or minutes > 450) and not status = 'closed'"
	)
	open := func(t ticket) bool { return ticketStatuses[t.status] == "open" }
	large, small := h.queriesOf(largeTenant), h.queriesOf(smallTenant)
	filtered := large.where(func(t ticket) bool { return open(t) && t.agent == 7 })
	either := large.where(func(t ticket) bool { return (t.agent == 7 || t.minutes > 450) && ticketStatuses[t.status] != "closed" })
	statuses := large.groupBy(statusOf)
	pairs := large.groupBy(func(t ticket) int { return t.status*ticketAgents + t.agent })
	workloads := map[string]peerWorkload{
		"ticket-count": large.count(""),
		"sum-by-status": large.aggregate("status, count(*) as tickets, sum(minutes) as result", "", "status",
			expectedValues{"tickets": statuses.counts, "result": statuses.minutes}),
		"avg-by-agent":       large.aggregate("agent, avg(minutes) as result", "", "agent", expectedValues{"result": large.groupBy(agentOf).averages}),
		"sum-by-month":       large.sumByMonth(zone),
		"sum-of-month":       large.sumOfMonth(),
		"filtered-page":      filtered.page(twoFilters+byOpened, twoFilters+byOpened, latestFirst),
		"search-common":      large.search(data.Word(commonWordRank)),
		"search-two-words":   large.search(data.Word(firstWordRank), data.Word(secondWordRank)),
		"search-two-letters": large.search(data.Word(commonWordRank)[:2]),
		"search-rare":        large.search(data.Word(rareWordRank)),
		"small-sum":          small.aggregate("agent, sum(minutes) as result", "", "agent", expectedValues{"result": small.groupBy(agentOf).minutes}),
		"small-page":         small.where(open).page(isOpen+byOpened, isOpen+byOpened, latestFirst),
		"decimal-sum":        large.aggregate("status, sum(cost) as result", "", "status", expectedValues{"result": statuses.costs}),
		"two-groups": large.aggregate("status, agent, count(*) as tickets, sum(minutes) as result", "", "status, agent",
			expectedValues{"tickets": pairs.counts, "result": pairs.minutes}),
		"or-not-count": either.count(orNot),
		"or-not-page":  either.page(orNot+" order by cost desc", orNot+" order by cost desc, number desc", func(t ticket) int64 { return int64(-t.cents) }),
	}
	for name, w := range workloads {
		w.changes = h.changes()
		if b.writes > 0 {
			w.around = b.vacuumTickets
		}
		workloads[name] = w
	}
	return workloads, nil
}
