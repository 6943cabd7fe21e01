package report

import (
	"fmt"
	"html/template"
	"io"
	"slices"
	"strings"
)

// plotsOf returns the plots of a report that have any data.
func plotsOf(r any) []plot {
	if p, ok := r.(interface{ plots() []plot }); ok {
		return slices.DeleteFunc(p.plots(), func(p plot) bool { return len(p.Lines) == 0 })
	}
	return nil
}

// WriteSVG writes a report's plots as a standalone image. The background is opaque, so that the
// image is readable on both light and dark pages.
func WriteSVG(w io.Writer, r any) error {
	const titleHeight, legendHeight = 32.0, 32.0
	const panelHeight = titleHeight + plotHeight + legendHeight
	plots := plotsOf(r)
	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%[1]g" height="%[2]g" viewBox="0 0 %[1]g %[2]g" font-family="sans-serif" font-size="11" fill="#1f2328">
<style>.grid, .mark { stroke: #d1d9e0 } .line { fill: none; stroke-width: 2 }</style>
<rect width="100%%" height="100%%" rx="6" fill="#fff"/>
`, plotWidth, panelHeight*float64(len(plots)))
	for i, p := range plots {
		top := panelHeight*float64(i) + titleHeight
		fmt.Fprintf(&b, `<text x="%g" y="%g" font-size="14" font-weight="bold">%s</text>`, marginLeft, top-8, template.HTMLEscapeString(p.Title))
		fmt.Fprintf(&b, `<svg y="%g" width="%g" height="%g">%s</svg>`, top, plotWidth, plotHeight, p.SVG())
		for j, l := range p.Lines {
			x := marginLeft + float64(j)*(plotWidth-marginLeft-marginRight)/float64(len(p.Lines))
			y := top + plotHeight + 12
			fmt.Fprintf(&b, `<circle cx="%.1f" cy="%g" r="4" fill="%s"/><text x="%.1f" y="%g">%s</text>`, x, y, p.Color(j), x+8, y+4, template.HTMLEscapeString(l.Name))
		}
		b.WriteString("\n")
	}
	if _, err := io.WriteString(w, b.String()+"</svg>\n"); err != nil {
		return fmt.Errorf("write plots: %w", err)
	}
	return nil
}

// WriteHTML writes a report as a self-contained HTML page with its plots and the content of its
// Markdown form.
func WriteHTML(w io.Writer, r interface{ WriteMarkdown(w io.Writer) error }) error {
	var text strings.Builder
	if err := r.WriteMarkdown(&text); err != nil {
		return err
	}
	page := struct {
		Blocks []block
		Plots  []plot
	}{parseBlocks(text.String()), plotsOf(r)}
	if err := pageTemplate.Execute(w, page); err != nil {
		return fmt.Errorf("write report: %w", err)
	}
	return nil
}

// block is a Markdown block: a heading, a paragraph, a list item or a table.
type block struct {
	Kind string // "h1", "h2", "p", "li" or "table"
	Text string
	Rows [][]string // table rows, starting with the header
}

// parseBlocks parses the subset of Markdown that reports use.
func parseBlocks(text string) []block {
	var all []block
	inTable := false
	for l := range strings.Lines(text) {
		l = strings.TrimSpace(l)
		cells, isRow := strings.CutPrefix(l, "|")
		switch {
		case isRow:
			if !inTable {
				all = append(all, block{Kind: "table"})
			}
			if strings.Trim(cells, "|-: ") != "" || !strings.Contains(cells, "---") {
				row := strings.Split(strings.TrimSuffix(cells, "|"), " | ")
				for i := range row {
					row[i] = strings.TrimSpace(row[i])
				}
				last := &all[len(all)-1]
				last.Rows = append(last.Rows, row)
			}
		case l == "":
		case strings.HasPrefix(l, "## "):
			all = append(all, block{Kind: "h2", Text: l[3:]})
		case strings.HasPrefix(l, "# "):
			all = append(all, block{Kind: "h1", Text: l[2:]})
		case strings.HasPrefix(l, "- "):
			all = append(all, block{Kind: "li", Text: l[2:]})
		default:
			all = append(all, block{Kind: "p", Text: l})
		}
		inTable = isRow
	}
	return all
}

// plots returns plots of throughput by connection count, of the latency distributions, and of each
// measurement's latency over time.
func (r *Report) plots() []plot {
	var connections []int
	for _, row := range r.Rows {
		if !slices.Contains(connections, row.Connections) {
			connections = append(connections, row.Connections)
		}
	}
	rate := plot{Title: "requests per second by connection count", X: categoryTicks(connections)}
	quantiles := []string{"p50", "p90", "p99", "p99.9", "max"}
	var distributions, overTime []plot
	for i, n := range connections {
		p := plot{Title: fmt.Sprintf("latency (µs) with %d connections", n), Log: true, X: categoryTicks(quantiles)}
		for _, row := range r.Rows {
			if row.Connections != n || strings.HasPrefix(row.Workload, "limit") || row.Attempts == 0 {
				continue
			}
			l := line{Name: rowLabel(row)}
			for j, v := range []float64{row.Latency.P50, row.Latency.P90, row.Latency.P99, row.Latency.P999, row.Latency.Max} {
				l.Points = append(l.Points, point{float64(j), max(1, v)})
			}
			p.Lines = append(p.Lines, l)
			if row.Rate == 0 {
				rate.add(row.Workload, point{float64(i), row.Throughput})
			}
			if len(row.Timeline) > 1 {
				overTime = append(overTime, timelinePlot(row))
			}
		}
		distributions = append(distributions, p)
	}
	return append(append([]plot{rate}, distributions...), overTime...)
}

// add appends a point to the named line, creating the line if necessary.
func (p *plot) add(name string, at point) {
	i := slices.IndexFunc(p.Lines, func(l line) bool { return l.Name == name })
	if i < 0 {
		i = len(p.Lines)
		p.Lines = append(p.Lines, line{Name: name})
	}
	p.Lines[i].Points = append(p.Lines[i].Points, at)
}

// timelinePlot returns a plot of a row's latency over time.
func timelinePlot(row Row) plot {
	last := row.Timeline[len(row.Timeline)-1].Seconds
	p := plot{Title: fmt.Sprintf("%s with %d connections: latency (µs) over time (s)", rowLabel(row), row.Connections), Log: true, X: linearTicks(last)}
	for _, m := range row.Timeline {
		if m.P99 > 0 {
			p.add("p50", point{m.Seconds, max(1, m.P50)})
			p.add("p99", point{m.Seconds, m.P99})
		}
	}
	return p
}

var pageTemplate = template.Must(template.New("report").Parse(`<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>{{range .Blocks}}{{if eq .Kind "h1"}}{{.Text}}{{end}}{{end}}</title>
<style>
:root { color-scheme: light dark; font: 15px/1.45 system-ui, sans-serif }
body { margin: 2rem auto; max-width: 1200px; padding: 0 1rem }
.plots { display: grid; gap: 1.5rem; grid-template-columns: repeat(auto-fit, minmax(340px, 1fr)) }
figure { margin: 0 }
figcaption { font-weight: 600 }
figure ul { display: flex; flex-wrap: wrap; gap: 0 1rem; list-style: none; margin: 0; padding: 0 }
svg text { fill: currentColor; font-size: 11px }
svg .grid { stroke: currentColor; opacity: .2 }
svg .mark { stroke: currentColor; stroke-dasharray: 4 }
svg .line { fill: none; stroke-width: 2 }
div.table { overflow-x: auto }
table { border-collapse: collapse; font-variant-numeric: tabular-nums }
td, th { border-bottom: 1px solid #8885; padding: .2rem .6rem; text-align: left }
</style>
{{range .Blocks}}{{if eq .Kind "h1"}}<h1>{{.Text}}</h1>{{end}}{{end}}
<div class="plots">
{{range $plot := .Plots}}<figure><figcaption>{{.Title}}</figcaption>{{.SVG}}<ul>
{{range $i, $line := .Lines}}<li><span style="color:{{$plot.Color $i}}">■</span> {{$line.Name}}</li>{{end}}</ul></figure>
{{end}}</div>
{{range .Blocks}}{{if eq .Kind "h2"}}<h2>{{.Text}}</h2>
{{else if eq .Kind "p"}}<p>{{.Text}}</p>
{{else if eq .Kind "li"}}<li>{{.Text}}</li>
{{else if eq .Kind "table"}}<div class="table"><table>
{{range $i, $row := .Rows}}<tr>{{range $row}}{{if eq $i 0}}<th>{{.}}</th>{{else}}<td>{{.}}</td>{{end}}{{end}}</tr>
{{end}}</table></div>
{{end}}{{end}}`))
