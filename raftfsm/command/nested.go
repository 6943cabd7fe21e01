package command

import "iter"

// nested returns the operations that op directly contains. main is the operation that op only
// qualifies or extends, or nil if there is none. Every type with a field of type [Op] needs a case.
func nested(op Op) (main Op, others []Op) {
	switch op := op.(type) {
	case When:
		return op.Op, nil
	case StepTask:
		return op.Effect, nil
	case Together:
		return op.First, op.Then
	case Batch:
		return nil, op.Ops
	case Commit:
		return nil, op.Ops
	case ChangeAccount:
		return nil, op.Ops
	case Configure:
		return nil, op.Before
	case SubmitDeployment:
		return nil, op.Ops
	}
	return nil, nil
}

// All returns an iterator over op and all operations that it contains, at any depth. An operation
// precedes its contents, which are in the order in which they are applied.
func All(op Op) iter.Seq[Op] {
	return func(yield func(Op) bool) { walk(op, yield) }
}

// walk calls yield for the elements of [All]. It returns false as soon as yield does.
func walk(op Op, yield func(Op) bool) bool {
	main, others := nested(op)
	if !yield(op) || (main != nil && !walk(main, yield)) {
		return false
	}
	for _, other := range others {
		if !walk(other, yield) {
			return false
		}
	}
	return true
}

// Main returns op without its conditions and follow-ups. For example, the main operation
// of a [Together] is that of its first operation, and the main operation of a [StepTask] is that of
// its effect. A [Batch] is its own main operation.
func Main(op Op) Op {
	if main, _ := nested(op); main != nil {
		return Main(main)
	}
	return op
}

// HasNested reports whether op contains other operations.
func HasNested(op Op) bool {
	main, others := nested(op)
	return main != nil || len(others) > 0
}
