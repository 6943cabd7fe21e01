package ql

// redacted is the text of a comparison whose values have been replaced by question marks.
type redacted string

// Pos implements [Node]. A redacted comparison has no source position.
func (redacted) Pos() Position { return Position{} }

func (b redacted) appendTo(dst []byte, _ int) []byte { return append(dst, b...) }

// Shape returns the canonical form of q with each value replaced by a question mark, because values
// may contain secrets. Queries that differ only in their values have the same shape.
func (q *Query) Shape() string {
	shape := *q
	if q.Direct != nil {
		shape.Direct = []string{"?"}
	}
	if q.Where != nil {
		shape.Where = shapeOf(q.Where)
	}
	return shape.String()
}

func shapeOf(n Node) Node {
	switch n := n.(type) {
	case *And:
		return &And{List: shapesOf(n.List)}
	case *Or:
		if in, ok := n.Written.(*In); ok {
			return redacted(in.Property + " in (?)")
		}
		return &Or{List: shapesOf(n.List)}
	case *Not:
		if exists, ok := n.Of.(*Exists); ok {
			return redacted(append(appendName(nil, exists.Property), " is null"...))
		}
		return &Not{Of: shapeOf(n.Of)}
	case *Compare:
		return redacted(n.Property + " " + n.Op.String() + " ?")
	case *Contains:
		return redacted(n.Property + " contains ?")
	case *Within:
		return redacted(n.Property + " within ? of ?")
	case *Near:
		return redacted(n.Property + " near ?")
	case *Search:
		return &Search{Text: "?", Properties: n.Properties}
	case *Subquery:
		shape := *n
		shape.Where = shapeOf(n.Where)
		return &shape
	case *Element:
		return redacted(appendElement(nil, n.Property, shapeOf(n.Relative())))
	case *Caller, *Truth, *Exists:
		return n
	}
	return redacted("?")
}

func shapesOf(list []Node) []Node {
	shapes := make([]Node, len(list))
	for i, n := range list {
		shapes[i] = shapeOf(n)
	}
	return shapes
}
