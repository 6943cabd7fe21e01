package functions_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestImportFailsWhileMigrationIsBuilt(t *testing.T) {
	s, built, release := newHeldShop(t)
	s.DeployConfirmed(resttest.Evaluators + resttest.DoubleCode)
	built()
	s.Fails("412 precondition_failed", "is migrating", apitest.Call{
		Method: "POST", Path: resttest.ShopManagement + "/import?part=entities", Token: s.AdminToken,
		Body: apitest.Object{"kind": "entity", "collection": "cubes", "uuid": entity.NewID().String(), "data": apitest.Object{"n": 1}},
	})
	release()
	s.AwaitDeployment("active")
}
