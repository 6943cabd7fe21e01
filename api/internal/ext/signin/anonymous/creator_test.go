package anonymous

import (
	"context"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestCreationBlocksOnlyItsOwnApplication(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // Fail instead of waiting.
	const slow = 5
	cr := newCreator(10)
	err := cr.serialize(ctx, slow, func() error {
		for app := entity.AppID(slow); app < 1000; app++ {
			if err := cr.serialize(ctx, app, func() error { return nil }); (err != nil) != (app == slow) {
				t.Errorf("application %d: %v", app, err)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
