package verify

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// buildTask checks that a pending deployment has its task.
func (c *checker) buildTask(k []byte, b *entity.Build) error {
	known, err := tables.Tasks.Has(c.view, entity.DeployTask(c.app, b.ID))
	return c.require(known, err, k, "deployment %d is building, but has no task", b.ID)
}

// inBuild checks a key that must not outlive its build.
func (c *checker) inBuild(k []byte) error {
	return c.require(c.pending.ID != 0, nil, k, "key belongs to a build, but no deployment is pending")
}

// userGrowth counts the bytes that a user has not been charged for yet.
func (c *checker) userGrowth(k []byte, user entity.ID, n *int64) error {
	if c.pending.Activated {
		c.usage.users[user] -= *n
	}
	return c.inBuild(k)
}
