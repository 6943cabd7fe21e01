package measure

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/data"
)

const (
	chunkDimensions = 1536
	documentChunks  = 20 // consecutive chunks that share a team and a topic
	chunkTopics     = 101
	chunkTextBytes  = 1000
	nearQueries     = 50
	nearPage        = 10

	chunkSettings = `{` + teamSettings + `,"fields":["team"],"vectors":["embedding"]}`
	// Plain storage keeps each row in one page, so that a scan does not read the TOAST table.
	chunkScript = `create extension if not exists vector;
		create table chunks (` + sqlEntity + `, team uuid, seq bigint, text text, embedding vector(1536));
		alter table chunks alter text set storage plain, alter embedding set storage plain;
		copy chunks from stdin (format csv);
		alter table chunks add primary key (uuid);
		create index on chunks (team)`
)

func chunkTeam(n int) int { return n / documentChunks % issueTeams }

// embedding is a vector of integers, which are exact in float32 and short in CSV.
type embedding []float64

// chunkEmbedding adds random directions for all chunks, the topic, the document and chunk n. The
// cosine similarity is about 0.25 between topics, 0.5 within a topic and 0.75 within a document.
func chunkEmbedding(n, dimensions int) embedding {
	e := make(embedding, dimensions)
	document := n / documentChunks
	for level, seed := range []int{0, document % chunkTopics, document, n} {
		rng := rand.New(rand.NewPCG(uint64(10+level), uint64(seed)))
		for i := range e {
			e[i] += math.Round(1000 * rng.NormFloat64())
		}
	}
	return e
}

// quantized scales and rounds the elements like vector() of the SDK.
func (e embedding) quantized() embedding {
	q := make(embedding, len(e))
	largest := max(slices.Max(e), -slices.Min(e))
	for i, x := range e {
		q[i] = math.Floor(x/largest*127 + 0.5)
	}
	return q
}

func (e embedding) dot(o embedding) (sum float64) {
	for i := range e {
		sum += e[i] * o[i]
	}
	return sum
}

// trellisText returns the result of vector() of the SDK.
func (e embedding) trellisText() string {
	var elements []byte
	for _, x := range e.quantized() {
		elements = append(elements, byte(int8(x)))
	}
	return base64.RawURLEncoding.EncodeToString(elements)
}

// sqlText returns the input format of pgvector.
func (e embedding) sqlText() []byte {
	text := []byte{'['}
	for _, x := range e {
		text = append(strconv.AppendInt(text, int64(x), 10), ',')
	}
	return append(text[:len(text)-1], ']')
}

// nearestChunks holds the numbers of the chunks that each query must return, by workload.
type nearestChunks map[string][][]float64

// findNearest compares every query with the first count chunks, after converting both.
func findNearest(queries []embedding, count int, convert func(embedding) embedding) nearestChunks {
	converted := make([]embedding, len(queries))
	scores := make([][]float64, len(queries))
	for q := range queries {
		converted[q] = convert(queries[q])
	}
	ranking := make([]float64, count)
	for n := range count {
		e := convert(chunkEmbedding(n, len(queries[0])))
		length := math.Sqrt(e.dot(e))
		for q := range queries {
			scores[q] = append(scores[q], e.dot(converted[q])/length)
		}
		ranking[n] = float64(n)
	}
	nearest := nearestChunks{}
	for _, score := range scores {
		slices.SortFunc(ranking, func(a, b float64) int { return cmp.Compare(score[int(b)], score[int(a)]) })
		ofTeam := slices.DeleteFunc(slices.Clone(ranking), func(n float64) bool { return chunkTeam(int(n)) != 0 })
		nearest["near-all"] = append(nearest["near-all"], slices.Clone(ranking[:nearPage]))
		nearest["near-team"] = append(nearest["near-team"], slices.Clone(ofTeam[:nearPage]))
	}
	return nearest
}

// newNearQueries returns embeddings of documents that are not among the first count chunks.
func newNearQueries(count, dimensions int) []embedding {
	queries := make([]embedding, nearQueries)
	for q := range queries {
		queries[q] = chunkEmbedding(count+(q+1)*documentChunks, dimensions)
	}
	return queries
}

// nearResults holds the expected results of Trellis, which quantizes vectors, and of pgvector.
type nearResults struct{ Quantized, Exact nearestChunks }

// nearestOnce computes the results of the queries, unless an earlier run has saved them.
func (b *peerBench) nearestOnce(name string, queries []embedding, count int) (nearResults, error) {
	return loadOnce(b, name, func() (nearResults, error) {
		unchanged := func(e embedding) embedding { return e }
		return nearResults{findNearest(queries, count, embedding.quantized), findNearest(queries, count, unchanged)}, nil
	})
}

// nearRequests returns requests for random queries. The argument nearest holds their results.
func nearRequests(queries []embedding, nearest [][]float64, build func(embedding) []byte) peerRequests {
	return func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
		q := rng.IntN(len(queries))
		return build(queries[q]), expectedValues{"seq": nearest[q]}
	}
}

// recall returns the fraction of the exact results that are also in found.
func recall(found, exact [][]float64) float64 {
	hits := 0
	for q := range exact {
		for _, n := range exact[q] {
			if slices.Contains(found[q], n) {
				hits++
			}
		}
	}
	return float64(hits) / float64(len(exact)*nearPage)
}

// openVectors returns a member's search of one team's chunks, and an administrator's search of all.
func (b *peerBench) openVectors(ctx context.Context) (map[string]peerWorkload, error) {
	t, err := b.openTracker(ctx)
	if err != nil {
		return nil, err
	}
	chunk := func(n int) (team, text string, e embedding) {
		rng := rand.New(rand.NewPCG(4, uint64(n)))
		return t.teams[chunkTeam(n)].UUID, t.text(rng, chunkTextBytes/len(data.Word(0)+" ")), chunkEmbedding(n, chunkDimensions)
	}
	_, err = b.load(ctx, t.admin, peerCollection{name: "chunks", settings: chunkSettings, count: b.entities, tables: []peerTable{{name: "chunks", script: chunkScript}},
		entity: func(dst []byte, n uint64) []byte {
			team, text, e := chunk(int(n))
			return fmt.Appendf(dst, `{"team":%q,"seq":%d,"text":%q,"embedding":%q}`, team, n, text, e.trellisText())
		},
		row: func(dst []byte, n int) []byte {
			team, text, e := chunk(n)
			return fmt.Appendf(dst, `%s,%d,%s,"%s"`, team, n, text, e.sqlText())
		}})
	if err != nil {
		return nil, err
	}
	if b.postgres != nil {
		if err := b.postgres.Prewarm(ctx, "chunks"); err != nil {
			return nil, err
		}
	}
	queries := newNearQueries(b.entities, chunkDimensions)
	want, err := b.nearestOnce("nearest", queries, b.entities)
	if err != nil {
		return nil, err
	}
	search := func(name string, caller client.Target, condition, sqlCondition string) peerWorkload {
		b.note("recall of "+name, "%.1f%% of the %d nearest by float32", 100*recall(want.Quantized[name], want.Exact[name]), nearPage)
		return peerWorkload{
			trellis: nearRequests(queries, want.Quantized[name], func(e embedding) []byte {
				return queryRequest(caller, "chunks", "select text, seq where "+condition+"embedding near '"+e.trellisText()+"'", fmt.Sprint("limit=", nearPage))
			}),
			baseline: nearRequests(queries, want.Exact[name], func(e embedding) []byte { return sqlRequest(e.sqlText()) }),
			sql:      sqlList(fmt.Sprint("select text, seq from chunks ", sqlCondition, " order by embedding <=> $1 limit ", nearPage)),
		}
	}
	ofTeam := "team = '" + t.teams[0].UUID + "'"
	return map[string]peerWorkload{
		"near-team": search("near-team", t.user, ofTeam+" and ", "where "+ofTeam),
		"near-all":  search("near-all", t.admin.Target, "", ""),
	}, nil
}
