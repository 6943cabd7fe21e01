package verify

import (
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

func (c *checker) jobCount(k []byte, n *uint64) error {
	list, err := storage.Jobs(c.view, c.app)
	return c.require(*n == uint64(len(list)), err, k, "stored job count is %d, but found %d", *n, len(list))
}

func (c *checker) jobFile(k []byte, job entity.ID, number uint32, f *entity.JobFile) error {
	if f.Number != number {
		c.problem(k, "malformed record for file %d of job %s", number, job)
	}
	_, found, err := tables.Jobs.In(c.app).Get(c.view, job)
	return c.require(found, err, k, "file record belongs to nonexistent job %s", job)
}

func (c *checker) jobError(k []byte, file tables.JobFile, _ uint32, _ *entity.JobError) error {
	found, err := tables.JobFiles.In(c.app).Of(file.Job).Has(c.view, file.Number)
	return c.require(found, err, k, "error record belongs to nonexistent file %d of job %s", file.Number, file.Job)
}
