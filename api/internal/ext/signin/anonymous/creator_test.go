package anonymous

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestCreationBlocksOnlyItsOwnApplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow = 5
		cr := newCreator(10)
		err := cr.serialize(t.Context(), slow, func() error {
			for app := entity.AppID(slow); app < 1000; app++ {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				if err := cr.serialize(ctx, app, func() error { return nil }); (err != nil) != (app == slow) {
					t.Errorf("application %d: %v", app, err)
				}
				cancel()
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	})
}
