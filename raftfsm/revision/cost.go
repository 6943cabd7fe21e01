package revision

import (
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
)

// Costs in work units. They are part of the replication protocol; see package work.
const (
	priceIncrement            = 3 * work.Microsecond
	priceDigit     work.Units = 60 // cost per digit of the operands and the sum of an increment
	priceFoldByte  work.Units = 25 // cost per byte of case-folding a name or a value
	priceCopyByte  work.Units = 3
)

func charge(meter *work.Meter, cost work.Units) error {
	if !meter.Charge(cost) {
		return work.ErrExceeded
	}
	return nil
}

// measure returns the cost of scanning the top level of a JSON object, and charges for one scan.
func measure(meter *work.Meter, object []byte) (jsontext.Cost, error) {
	cost, ok := jsontext.Measure(meter, object)
	if !ok {
		return cost, work.ErrExceeded
	}
	return cost, nil
}

func measureBoth(meter *work.Meter, object, patch []byte) (objectCost, patchCost jsontext.Cost, err error) {
	if objectCost, err = measure(meter, object); err == nil {
		patchCost, err = measure(meter, patch)
	}
	return objectCost, patchCost, err
}

// chargeFind charges for looking up n top-level properties in a JSON object.
func chargeFind(meter *work.Meter, object []byte, n int) error {
	cost, err := measure(meter, object)
	if err != nil {
		return err
	}
	return charge(meter, cost.Find(n))
}

func chargeMerge(meter *work.Meter, object, patch []byte) error {
	objectCost, patchCost, err := measureBoth(meter, object, patch)
	if err != nil {
		return err
	}
	return charge(meter, jsontext.MergeCost(objectCost, patchCost))
}
