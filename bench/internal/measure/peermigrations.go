package measure

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

const (
	migratedTickets = "migrated_tickets"
	migrationImport = "import { migration, query } from 'trellis'\nexport const idle = query(() => 0)\n"
	deploymentPoll  = 200 * time.Millisecond

	// These formats export a migration that is named after its argument and stores it in views.
	setMigration     = "export const set%d = migration({ collection: '" + migratedTickets + "', set: { views: %[1]d } })\n"
	handlerMigration = "export const handler%d = migration({ collection: '" + migratedTickets + "' }, (ctx, ticket) => ({ ...ticket, views: %[1]d }))\n"
)

// openMigrations returns deployments that change every entity of a collection. They have their own
// application, because a deployment replaces all functions.
func (b *peerBench) openMigrations(ctx context.Context) (map[string]peerWorkload, error) {
	h, err := b.openHelpdesk(ctx)
	if err != nil {
		return nil, err
	}
	if err := b.signInSuperuser(); err != nil {
		return nil, err
	}
	app := b.Application(0)
	app.Target, err = client.Prepare(client.Setup{Addr: app.Addr, Org: b.Org, App: "migrations", Superuser: b.Superuser, Password: b.Password})
	if err != nil {
		return nil, err
	}
	count := b.entities / 10
	if _, err := b.load(ctx, app, h.collection(migratedTickets, count)); err != nil {
		return nil, err
	}
	deployments := client.Deployments{App: app.Target, Authorization: "Authorization: Bearer " + b.superuserToken}
	code := migrationImport // A deployment must keep the earlier migrations if it adds one.
	migrate := func(format string) peerWorkload {
		inTrellis := func(_ *rand.Rand, conn *client.Conn) error {
			views := time.Now().UnixMilli() % math.MaxInt32 // The name of an earlier run would be skipped.
			code += fmt.Sprintf(format, views)
			if err := deploy(ctx, deployments, code); err != nil {
				return err
			}
			resp, err := fetch(conn, queryRequest(app.Target, migratedTickets, fmt.Sprint("select count(*) as result where views = ", views), ""))
			if err != nil {
				return err
			}
			return expectedValues{"result": {float64(count)}}.check(resp)
		}
		inPostgres := func(rng *rand.Rand, _ *client.Conn) error {
			result := b.session.ExecParams(ctx, fmt.Sprint("update ", migratedTickets, " set modified = default, views = ", rng.Int32()), nil, nil, nil, nil).Read()
			if result.Err != nil {
				return result.Err
			}
			if changed := result.CommandTag.RowsAffected(); changed != int64(count) {
				return fmt.Errorf("changed %d rows, want %d", changed, count)
			}
			// Trellis also removes the old versions.
			return b.session.Exec(ctx, "vacuum "+migratedTickets).Close()
		}
		return peerWorkload{operations: 1, trellis: peerOperation(inTrellis), peers: b.directSQL(inPostgres)}
	}
	// This deployment removes the migrations of an earlier run.
	return map[string]peerWorkload{"migrate-set": migrate(setMigration), "migrate-handler": migrate(handlerMigration)}, deploy(ctx, deployments, code)
}

// deploy submits a deployment of the code, and waits until it is active.
func deploy(ctx context.Context, deployments client.Deployments, code string) error {
	d, err := deployments.Submit(code, map[string]any{})
	for err == nil && d.State == "building" {
		if err := client.Sleep(ctx, deploymentPoll); err != nil {
			return err
		}
		d, err = deployments.Get(d.ID)
	}
	if err != nil {
		return err
	}
	if d.State != "active" {
		return fmt.Errorf("deployment has the state %q: %s", d.State, d.Error)
	}
	return nil
}
