package measure

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sort"
	"strings"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/harness"
)

const (
	issueTeams       = 10
	issuePage        = 20
	issueWeeks       = 100 // a week is this fraction of the issues, because the server assigns the creation times
	descriptionWords = 16

	teamSettings = `"rules":{"read":"team = ${groups}","create":"team = ${groups}","update":"team = ${groups}"},
		"references":{"team":{"collection":"groups"}},"immutable":["team"]`
	issueSettings = `{` + teamSettings + `,"search":["title","description"],
		"indexes":[["team","due"],["team","number desc"],["team","created"],["team","priority","number desc"],["team","status"]]}`

	issueJSON   = `{"team":%q,"number":%d,"status":%q,"priority":%q,"due":%q,"title":%q,"description":%q}`
	issueCSV    = `%s,%d,%s,%s,%s,%s,%s`
	issueScript = `create table issues (` + sqlEntity + `, team uuid, number bigint, status text, priority text, due date, title text, description text,
			words tsvector generated always as (setweight(to_tsvector('simple', title), 'A') || to_tsvector('simple', description)) stored);
		copy issues from stdin (format csv);
		alter table issues add primary key (uuid);
		create index on issues (team, due);
		create index on issues (team, number desc);
		create index on issues (team, created);
		create index on issues (team, priority, number desc);
		create index on issues (team, status);
		create index on issues using gin (words);
		create table members as select 'user'::text as username, team from issues where number = 0;
		analyze members`

	// sqlTeam is the cheapest equivalent of the read rule: it assumes that a user has one team.
	sqlTeam   = " from issues where team = (select team from members where username = $1) "
	sqlIssues = "select uuid, created, modified, team, number, status, priority, due, title, description" + sqlTeam
)

// These values are in alphabetical order.
var (
	issueStatuses   = []string{"closed", "open", "review", "started"}
	issuePriorities = []string{"high", "low", "medium"}
)

// issueTracker is an application whose user is a member of the first of several teams.
type issueTracker struct {
	admin  client.Application
	user   client.Target
	userID string
	teams  []storedEntity
	words  *data.Zipf
}

type issue struct {
	team, number, status, priority int
	due, title, description        string
}

// openTracker creates the application if necessary, and signs in.
func (b *peerBench) openTracker(ctx context.Context) (t issueTracker, err error) {
	if b.tracker != nil {
		return *b.tracker, nil
	}
	if t.teams, err = loadOnce(b, "teams", func() ([]storedEntity, error) {
		app, err := b.NewTenant(ctx, b.Org)
		if err != nil {
			return nil, err
		}
		var created struct{ Entities []storedEntity }
		if err := harness.Send(ctx, app.Admin, http.MethodPost, "groups", "["+harness.NumberedJSON(`{"path":"team%d"}`, issueTeams)+"]", &created); err != nil {
			return nil, err
		}
		return created.Entities, harness.Send(ctx, app.Admin, http.MethodPost, "groups/team0/users/user", "", nil)
	}); err != nil {
		return t, err
	}
	t.admin = b.Application(0)
	if t.admin.Target, err = client.Prepare(client.Setup{Addr: t.admin.Addr, Org: b.Org, App: "owned", Superuser: b.Superuser, Password: b.Password}); err != nil {
		return t, err
	}
	if t.words, err = data.NewZipf(data.Vocabulary, data.Theta); err != nil {
		return t, err
	}
	user, id, err := harness.SignInAs(ctx, t.admin, "user")
	if err != nil {
		return t, err
	}
	t.user = user.Target
	t.userID = id
	b.tracker = &t
	return t, nil
}

// text returns Zipf-distributed words of equal length.
func (t issueTracker) text(rng *rand.Rand, count int) string {
	words := make([]string, count)
	for i := range words {
		words[i] = data.Word(int(t.words.Rank(rng)))
	}
	return strings.Join(words, " ")
}

// issue generates an issue. Those with even numbers belong to the user's team.
func (t issueTracker) issue(n int) issue {
	rng := rand.New(rand.NewPCG(3, uint64(n)))
	return issue{n % 2 * (1 + rng.IntN(issueTeams-1)), n, rng.IntN(len(issueStatuses)), rng.IntN(len(issuePriorities)),
		fmt.Sprintf("2030-%02d-%02d", 1+rng.IntN(12), 1+rng.IntN(28)), t.text(rng, 4+rng.IntN(4)), t.text(rng, descriptionWords)}
}

func (t issueTracker) appendIssue(dst []byte, format string, n int) []byte {
	i := t.issue(n)
	return fmt.Appendf(dst, format, t.teams[i.team].UUID, n, issueStatuses[i.status], issuePriorities[i.priority], i.due, i.title, i.description)
}

// firstIssues returns the first page of issues after a stable sort by rank. It omits issues with a
// negative rank.
func firstIssues(issues []issue, rank func(issue) int) expectedValues {
	var ranked [][2]int
	for _, i := range issues {
		if r := rank(i); r >= 0 {
			ranked = append(ranked, [2]int{r, i.number})
		}
	}
	slices.SortStableFunc(ranked, func(a, b [2]int) int { return cmp.Compare(a[0], b[0]) })
	var numbers []float64
	for _, r := range ranked[:min(issuePage, len(ranked))] {
		numbers = append(numbers, float64(r[1]))
	}
	return expectedValues{"number": numbers}
}

// numbersFrom returns a page of issue numbers that descend in the given steps.
func numbersFrom(first, step int) expectedValues {
	numbers := make([]float64, issuePage)
	for i := range numbers {
		numbers[i] = float64(first - i*step)
	}
	return expectedValues{"number": numbers}
}

func constantRequests(request []byte, want expectedValues) peerRequests {
	return func(*rand.Rand, []byte) ([]byte, expectedValues) { return request, want }
}

// openIssues returns the queries of a team member.
func (b *peerBench) openIssues(ctx context.Context) (map[string]peerWorkload, error) {
	t, err := b.openTracker(ctx)
	if err != nil {
		return nil, err
	}
	stored, err := b.load(ctx, t.admin, peerCollection{name: "issues", settings: issueSettings, count: b.entities, tables: []peerTable{{name: "issues", script: issueScript}},
		entity: func(dst []byte, n uint64) []byte { return t.appendIssue(dst, issueJSON, int(n)) },
		row:    func(dst []byte, n int) []byte { return t.appendIssue(dst, issueCSV, n) }})
	if err != nil {
		return nil, err
	}
	var visible []issue // newest first
	newest := (b.entities - 1) / 2 * 2
	counts := make([]float64, len(issueStatuses))
	for n := newest; n >= 0; n -= 2 {
		visible = append(visible, t.issue(n))
		counts[visible[len(visible)-1].status]++
	}
	limit := fmt.Sprint("limit=", issuePage)
	sqlLimit := fmt.Sprint(" limit ", issuePage)
	list := func(caller client.Target, ql string, want expectedValues) peerRequests {
		return constantRequests(queryRequest(caller, "issues", ql, limit), want)
	}
	query := func(ql, params, sql string, want expectedValues) peerWorkload {
		return peerWorkload{trellis: constantRequests(queryRequest(t.user, "issues", ql, limit+params), want),
			baseline: constantRequests(sqlRequest(nil, "user"), want), sql: sqlList(sql + sqlLimit)}
	}
	// Both systems rank matches in the title first, then shorter titles, and then newer issues.
	search := func(prefix string) peerWorkload {
		sql := fmt.Sprintf("and words @@ '%s:*' order by case when words @@ '%[1]s:*A' then octet_length(title) end, number desc", prefix)
		return query("search('"+prefix+"', title, description)", "", sqlIssues+sql, firstIssues(visible, func(i issue) int {
			for _, text := range []string{i.title, i.description} {
				if strings.Contains(" "+text, " "+prefix) {
					return len(text)
				}
			}
			return -1
		}))
	}
	// Issues of one batch share a creation time, so the check compares times instead of numbers.
	week := func(build func(from, to string) []byte) peerRequests {
		position := func(created int64) int {
			return sort.Search(len(stored), func(n int) bool { return stored[n].Created >= created })
		}
		return func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
			start := rng.IntN(len(stored) - len(stored)/issueWeeks)
			from := stored[start].Created
			to := stored[start+len(stored)/issueWeeks].Created + 1
			first, end := (position(from)+1)/2, (position(to)+1)/2
			want := expectedValues{"total": {float64(end - first)}}
			for i := end - 1; i >= max(first, end-issuePage); i-- {
				want["created"] = append(want["created"], float64(stored[2*i].Created))
			}
			return build(fmt.Sprint(from), fmt.Sprint(to)), want
		}
	}
	const sqlWeek, byNumber, byPriority = "and created >= $2 and created < $3", "order by number desc", "order by priority, number desc"
	offset := min(9000, len(visible)-issuePage)
	commonWord := data.Word(5)
	latest := numbersFrom(newest, 2)
	return map[string]peerWorkload{
		"null": query("due is null", "", sqlIssues+"and due is null", expectedValues{"number": nil}),
		"max":  query("select max(number) as result", "", "select max(number) as result"+sqlTeam, expectedValues{"result": {float64(newest)}}),
		"week": {
			trellis: week(func(from, to string) []byte {
				return queryRequest(t.user, "issues", "created >= "+from+" and created < "+to+" order by created desc", limit+"&total=true")
			}),
			baseline: week(func(from, to string) []byte { return sqlRequest(nil, "user", from, to) }),
			sql:      sqlList("select (select count(*)" + sqlTeam + sqlWeek + ") as total, (" + sqlList(sqlIssues+sqlWeek+" order by created desc"+sqlLimit) + ") as entities"),
		},
		"offset":        query(byNumber, fmt.Sprint("&offset=", offset), fmt.Sprint(sqlIssues, byNumber, " offset ", offset), numbersFrom(newest-2*offset, 2)),
		"search-letter": search(commonWord[:1]),
		"search-word":   search(commonWord),
		"order":         query(byPriority, "", sqlIssues+byPriority, firstIssues(visible, func(i issue) int { return i.priority })),
		"count": query("select status, count(*) as result group by status", "",
			"select status, count(*) as result"+sqlTeam+"group by status order by status", expectedValues{"result": counts}),
		"team-list": {trellis: list(t.user, "select *", latest), baseline: list(t.admin.Target, "select *", numbersFrom(b.entities-1, 1)),
			description: "the same request as an administrator"},
		"team-sorted": {trellis: list(t.user, byNumber, latest), baseline: list(t.admin.Target, "team = '"+t.teams[0].UUID+"' "+byNumber, latest),
			description: "the same result as an administrator"},
	}, nil
}
