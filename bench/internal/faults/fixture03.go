package faults

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// fixtureModule03 is the code of the application "closed". Its migration is not idempotent,
// so that the fixture changes if it runs again.
const fixtureModule03 = `import { migration, mutation } from 'trellis'
export const countRuns = migration({ collection: 'plans' }, (ctx, plan) => ({ ...plan, runs: (plan.runs ?? 0) + 1 }))
export const yearly = mutation({ cron: 'CRON_TZ=Europe/Paris @yearly' }, () => null)`

// fixtureWrites03 extends fixtureWrites02 with the kinds of data that release 0.3 introduced.
var fixtureWrites03 = []fixtureRequest{
	{"app", "PUT", "{app}/rooms/00000000-0000-4000-8000-000000000001", `{"open":true}`},
	{"app", "PUT", "{app}/rooms/00000000-0000-4000-8000-000000000002", `{"open":false}`},
	{"root", "PUT", "{app}/posts/_settings", `{"references":{"room":{"collection":"rooms"}},"rules":{"read":"room.open = true"},
		"schema":{"properties":{"replies":{"items":{"$ref":"#"}}}}}`},
	{"app", "POST", "{app}/posts", `[{"room":"00000000-0000-4000-8000-000000000001","replies":[{}]},{"room":"00000000-0000-4000-8000-000000000002"}]`},
}

const fixtureMigrations = "/management/orgs/{org}/apps/closed/functions/migrations"

// fixtureReads03 extends fixtureReads02 in the same way.
var fixtureReads03 = []fixtureRequest{
	{caller: "bob", path: "{app}/posts"},
	{caller: "root", path: "{app}/posts/_settings"},
	{caller: "eve", path: "/management/orgs/{org}/apps/closed/functions/calls"},
	{caller: "eve", path: fixtureMigrations},
}

// addRelease03 writes the data that requires release 0.3, and adds the requests that read it.
func (s *upgradeFixture) addRelease03(ctx context.Context) error {
	module, err := json.Marshal(map[string]string{"code": fixtureModule03})
	if err := errors.Join(err, s.doAll(ctx, fixtureWrites03),
		s.do(ctx, fixtureRequest{"root", "PUT", "/management/orgs/{org}/apps/closed/functions?allowDestructive=true", string(module)}, nil),
	); err != nil {
		return err
	}
	s.reads = slices.Concat(s.reads, fixtureReads03)
	return client.Retry(ctx, time.Minute, func() error {
		var list struct {
			Data [1]struct{ State, Error string }
		}
		err := s.do(ctx, fixtureRequest{"root", "GET", fixtureMigrations, ""}, &list)
		if err != nil {
			return err
		}
		if list.Data[0].State != "finished" {
			return fmt.Errorf("migration has not finished: %+v", list.Data[0])
		}
		return nil
	})
}

// fixtureRename extends fixtureModule03 with a declarative migration.
const fixtureRename = fixtureModule03 + `
export const renameRuns = migration({ collection: 'plans', rename: { runs: 'migrated' } })`

// verifyMigration migrates entities that the older version has written and migrated. It changes the
// fixture, so later comparisons must record the responses again.
func (s *upgradeFixture) verifyMigration(ctx context.Context) error {
	module, err := json.Marshal(map[string]string{"code": fixtureRename})
	if err := errors.Join(err, s.do(ctx, fixtureRequest{"root", "PUT", "/management/orgs/{org}/apps/closed/functions?allowDestructive=true", string(module)}, nil)); err != nil {
		return err
	}
	return client.Retry(ctx, time.Minute, func() error {
		var plans struct {
			Entities []struct{ Runs, Migrated int }
		}
		err := s.do(ctx, fixtureRequest{"tia", "GET", "/{org}/closed/plans?ql=migrated = 1", ""}, &plans)
		if err != nil {
			return err
		}
		if len(plans.Entities) != 1 || plans.Entities[0].Runs != 0 {
			return fmt.Errorf("plans are %+v, want one that has passed through each migration once", plans.Entities)
		}
		return nil
	})
}
