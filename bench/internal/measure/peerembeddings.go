package measure

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strconv"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
)

const (
	passageDimensions = 384
	passageWords      = 30
	wantedRecall      = 0.97
	maxCandidates     = 1000 // the highest value of hnsw.ef_search

	passageSettings = `{` + accountRules + `,"fields":["account"],"vectors":["embedding"]}`
	passageScript   = `create extension if not exists vector;
		create table passages (` + sqlEntity + `, account uuid, seq bigint, text text, embedding vector(384));
		alter table passages alter embedding set storage plain;
		copy passages from stdin (format csv);
		alter table passages add primary key (uuid);
		create index on passages (account);
		create index on passages using hnsw (embedding vector_cosine_ops)`
)

// openEmbeddings returns a user's searches of short vectors, of which the user owns all. Their
// baselines are pgvector's exact scan and its HNSW index.
func (b *peerBench) openEmbeddings(ctx context.Context) (map[string]peerWorkload, error) {
	h, err := b.openHelpdesk(ctx)
	if err != nil {
		return nil, err
	}
	count := b.entities * 15 / 100
	passage := func(n int) (string, embedding) {
		return h.text(rand.New(rand.NewPCG(8, uint64(n))), passageWords), chunkEmbedding(n, passageDimensions)
	}
	_, err = b.load(ctx, h.admin, peerCollection{name: "passages", settings: passageSettings, count: count, tables: []peerTable{{name: "passages", script: passageScript}},
		entity: func(dst []byte, n uint64) []byte {
			text, e := passage(int(n))
			return fmt.Appendf(dst, `{"account":%q,"seq":%d,"text":%q,"embedding":%q}`, h.userID, n, text, e.trellisText())
		},
		row: func(dst []byte, n int) []byte {
			text, e := passage(n)
			return fmt.Appendf(dst, `%s,%d,%s,"%s"`, h.userID, n, text, e.sqlText())
		}})
	if err != nil {
		return nil, err
	}
	queries := newNearQueries(count, passageDimensions)
	want, err := b.nearestOnce("nearest-passages", queries, count)
	if err != nil {
		return nil, err
	}
	against := func(suffix string, ours [][]float64, order string, theirs [][]float64) peerWorkload {
		toTrellis := func(e embedding) []byte {
			return queryRequest(h.user, "passages", passageQuery(e, suffix), fmt.Sprint("limit=", nearPage))
		}
		return peerWorkload{trellis: nearRequests(queries, ours, toTrellis), excludesHandler: true,
			baseline: nearRequests(queries, theirs, func(e embedding) []byte { return sqlRequest(e.sqlText()) }),
			sql:      sqlList(fmt.Sprint("select text, seq from passages where account = '", h.userID, "' order by ", order, " limit ", nearPage))}
	}
	const indexed = "embedding <=> $1"
	exact := want.Exact["near-all"]
	quantized := want.Quantized["near-all"]
	scan := against("", quantized, "("+indexed+") + 0", exact) // The index cannot serve an expression.
	ours, err := b.approximate(ctx, h.admin, queries, quantized)
	if err != nil {
		return nil, err
	}
	theirs, err := b.tuneHNSW(ctx, against("", nil, indexed, nil).sql, queries, exact)
	return map[string]peerWorkload{"near-scan": scan, "near-hnsw": against(approximately, ours, indexed, theirs)}, err
}

const approximately = " approximately"

func passageQuery(e embedding, suffix string) string {
	return "select text, seq where embedding near '" + e.trellisText() + "'" + suffix
}

// approximate returns the results of Trellis's approximate search, and notes their recall.
func (b *peerBench) approximate(ctx context.Context, app client.Application, queries []embedding, exact [][]float64) ([][]float64, error) {
	var found [][]float64
	for _, e := range queries {
		var page json.RawMessage
		path := fmt.Sprint("passages?limit=", nearPage, "&ql=", url.QueryEscape(passageQuery(e, approximately)))
		if err := harness.Send(ctx, app, http.MethodGet, path, "", &page); err != nil {
			return nil, err
		}
		found = append(found, jsonNumbers(page, "seq"))
	}
	b.note("near-hnsw", "Trellis searches approximately, with a recall of %.1f%% against its exact search", 100*recall(found, exact))
	return found, nil
}

// tuneHNSW raises hnsw.ef_search for new connections until the statement has the wanted recall. It
// returns the results of the queries with that setting, or nil without --postgres.
func (b *peerBench) tuneHNSW(ctx context.Context, sql string, queries []embedding, exact [][]float64) ([][]float64, error) {
	if b.postgres == nil {
		return nil, nil
	}
	for candidates := nearPage; ; candidates = min(candidates*3/2, maxCandidates) {
		setting := "set hnsw.ef_search = " + strconv.Itoa(candidates)
		if err := b.session.Exec(ctx, setting+"; alter database postgres "+setting).Close(); err != nil {
			return nil, err
		}
		var found [][]float64
		for _, e := range queries {
			result := b.session.ExecParams(ctx, sql, [][]byte{e.sqlText()}, nil, nil, nil).Read()
			if result.Err != nil {
				return nil, result.Err
			}
			found = append(found, jsonNumbers(result.Rows[0][0], "seq"))
		}
		if recall(found, exact) >= wantedRecall || candidates == maxCandidates {
			b.note("baseline of near-hnsw", "recall of %.1f%% with hnsw.ef_search = %d", 100*recall(found, exact), candidates)
			return found, nil
		}
	}
}
