package report

import (
	"fmt"
	"html/template"
	"math"
	"strings"
)

// Size of a plot and of the margins that hold the axis labels, in SVG user units.
const (
	plotWidth, plotHeight   = 560.0, 280.0
	marginLeft, marginRight = 52.0, 18.0
	marginTop, marginBottom = 10.0, 24.0
)

// plot is a line chart.
type plot struct {
	Title string // description of the plotted quantity, including its unit
	Log   bool   // whether the vertical axis is logarithmic; all values must then be positive
	X     []tick
	Marks []tick // labeled events on the horizontal axis
	Lines []line
}

// tick is a labeled position on an axis.
type tick struct {
	At    float64
	Label string
}

type line struct {
	Name   string
	Points []point
}

type point struct{ X, Y float64 }

// palette holds colors that are distinguishable with color vision deficiencies (Okabe and Ito,
// 2008).
var palette = []string{"#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#888888"}

// Color returns the color of line i. It is called from the page template.
func (plot) Color(i int) string { return palette[i%len(palette)] }

// categoryTicks returns one tick per label, at positions 0, 1, 2 and so on.
func categoryTicks[T any](labels []T) []tick {
	marks := make([]tick, len(labels))
	for i, name := range labels {
		marks[i] = tick{float64(i), fmt.Sprint(name)}
	}
	return marks
}

// linearTicks returns a few evenly spaced ticks at round values from 0 to at least maxValue.
func linearTicks(maxValue float64) []tick {
	if !(maxValue > 0) {
		maxValue = 1
	}
	step := math.Pow(10, math.Floor(math.Log10(maxValue/4)))
	for _, times := range []float64{5, 2} {
		if maxValue/(step*times) >= 3 {
			step *= times
			break
		}
	}
	marks := []tick{{0, "0"}}
	for i := 1; marks[len(marks)-1].At < maxValue; i++ {
		marks = append(marks, tick{float64(i) * step, abbreviate(float64(i) * step)})
	}
	return marks
}

// logTicks returns ticks at powers of ten that cover the range from minValue to maxValue.
func logTicks(minValue, maxValue float64) []tick {
	var marks []tick
	for e := math.Floor(math.Log10(minValue)); ; e++ {
		v := math.Pow(10, e)
		marks = append(marks, tick{v, abbreviate(v)})
		if v >= maxValue {
			return marks
		}
	}
}

// abbreviate formats v with a k or M suffix, such as 12k for 12000.
func abbreviate(v float64) string {
	switch {
	case v >= 1e6:
		return fmt.Sprintf("%gM", v/1e6)
	case v >= 1e3:
		return fmt.Sprintf("%gk", v/1e3)
	}
	return fmt.Sprintf("%.4g", v)
}

// SVG renders the plot as an inline SVG element.
func (p plot) SVG() template.HTML {
	minValue, maxValue := math.Inf(1), 0.0
	for _, l := range p.Lines {
		for _, at := range l.Points {
			minValue = min(minValue, at.Y)
			maxValue = max(maxValue, at.Y)
		}
	}
	marks := linearTicks(maxValue)
	scale := func(v float64) float64 { return v }
	if p.Log && maxValue > 0 {
		marks = logTicks(minValue, maxValue)
		scale = math.Log10
	}
	interpolate := func(v, from, to, low, high float64) float64 {
		if from == to {
			return (low + high) / 2
		}
		return low + (v-from)/(to-from)*(high-low)
	}
	x := func(v float64) float64 {
		return interpolate(v, p.X[0].At, p.X[len(p.X)-1].At, marginLeft, plotWidth-marginRight)
	}
	y := func(v float64) float64 {
		return interpolate(scale(v), scale(marks[0].At), scale(marks[len(marks)-1].At), plotHeight-marginBottom, marginTop)
	}
	var b strings.Builder
	fmt.Fprintf(&b, `<svg viewBox="0 0 %g %g" role="img" aria-label="%s">`, plotWidth, plotHeight, template.HTMLEscapeString(p.Title))
	for _, m := range marks {
		fmt.Fprintf(&b, `<path class="grid" d="M%g %.1fH%g"/><text x="%g" y="%.1f" text-anchor="end">%s</text>`,
			marginLeft, y(m.At), plotWidth-marginRight, marginLeft-6, y(m.At)+4, template.HTMLEscapeString(m.Label))
	}
	for _, m := range p.X {
		fmt.Fprintf(&b, `<text x="%.1f" y="%g" text-anchor="middle">%s</text>`, x(m.At), plotHeight-6, template.HTMLEscapeString(m.Label))
	}
	for _, m := range p.Marks {
		fmt.Fprintf(&b, `<path class="mark" d="M%.1f %gV%g"/><text x="%.1f" y="%g">%s</text>`,
			x(m.At), marginTop, plotHeight-marginBottom, x(m.At)+4, marginTop+10, template.HTMLEscapeString(m.Label))
	}
	for i, l := range p.Lines {
		path := make([]string, len(l.Points))
		for j, at := range l.Points {
			path[j] = fmt.Sprintf("%.1f %.1f", x(at.X), y(at.Y))
		}
		fmt.Fprintf(&b, `<path class="line" stroke="%s" d="M%s"><title>%s</title></path>`, p.Color(i), strings.Join(path, "L"), template.HTMLEscapeString(l.Name))
		if len(l.Points) <= 10 {
			for j, at := range l.Points {
				fmt.Fprintf(&b, `<circle fill="%s" r="3" cx="%.1f" cy="%.1f"><title>%s: %s</title></circle>`,
					p.Color(i), x(at.X), y(at.Y), template.HTMLEscapeString(l.Name), abbreviate(l.Points[j].Y))
			}
		}
	}
	b.WriteString("</svg>")
	return template.HTML(b.String()) //nolint:gosec // all strings are escaped above
}
