package thumbnail

import (
	"bytes"
	"encoding/binary"
	"image"
	"math"
	"slices"
)

// channels holds the components of a color, each from 0 to 1.
type channels [4]float64

// transform is a sequence of steps that converts the colors of a profile to linear sRGB. The steps
// read the profile in place, so their memory and time do not depend on the sizes that it declares.
type transform []func(channels) channels

// xyzToSRGB converts XYZ, relative to the white point D50, to linear sRGB.
var xyzToSRGB = matrix{3.1339, -1.6169, -0.4906, -0.9788, 1.9161, 0.0335, 0.0719, -0.2290, 1.4052}

// newTransform parses the lookup table of a profile (ICC.1:2022, sections 10.10 to 10.12). It
// reports whether the table exists and is valid.
func newTransform(c profile) (t transform, ok bool) {
	tag, inputs := c.tag("A2B0"), map[string]int{spaceRGB: 3, spaceCMYK: 4}[c.space()]
	if tag == nil {
		tag = c.tag("A2B1")
	}
	if inputs == 0 || len(tag) < 52 || int(tag[8]) != inputs || tag[9] != 3 {
		return nil, false
	}
	if c.space() == spaceCMYK {
		// Like Chromium, merge the black ink into the other three before applying the profile.
		t = append(t, func(v channels) channels { return channels{1 - v[0], 1 - v[1], 1 - v[2]} })
	}
	r, grid, labScale := &tagReader{data: tag}, bytes.Repeat(tag[10:11], inputs), 1.0
	switch string(tag[:4]) {
	case "mft1":
		r.at = 48
		table := func() curve { return r.samples(256, 1).interpolate }
		t = append(t, curves(inputs, table), r.grid(grid, 1), curves(3, table))
	case "mft2":
		r.at, labScale = 52, 65535.0/65280
		in := func() curve { return r.samples(uint32At(tag, 48)>>16, 2).interpolate }
		out := func() curve { return r.samples(uint32At(tag, 48)&0xffff, 2).interpolate }
		t = append(t, curves(inputs, in), r.grid(grid, 2), curves(3, out))
	case "mAB ":
		t = append(t, r.optionalSteps(inputs)...)
	default:
		return nil, false
	}
	toXYZ := func(v channels) channels { return channels{2 * v[0], 2 * v[1], 2 * v[2]} }
	if hasPrefix(c[20:], "Lab ") {
		toXYZ = func(v channels) channels {
			return labToXYZ(100*labScale*v[0], 255*labScale*v[1]-128, 255*labScale*v[2]-128)
		}
	}
	return append(t, toXYZ, xyzToSRGB.apply), !r.failed
}

// convert converts the pixels of m to sRGB.
func (t transform) convert(m *image.RGBA, p *pacer) error {
	var encoded [4096]float64 // sRGB values of evenly spaced linear values
	for i := range encoded {
		v := float64(i) / 4095
		if encoded[i] = 12.92 * v; v > 0.0031308 {
			encoded[i] = 1.055*math.Pow(v, 1/2.4) - 0.055
		}
	}
	for row := range slices.Chunk(m.Pix, m.Stride) {
		if err := p.pace(); err != nil {
			return err
		}
		for pixel := range slices.Chunk(row, 4) {
			var v channels
			alpha := float64(pixel[3])
			for i := range 3 {
				v[i] = clamp(float64(pixel[i]) / alpha)
			}
			for _, step := range t {
				v = step(v)
			}
			for i := range 3 {
				pixel[i] = uint8(encoded[int(clamp(v[i])*4095+0.5)]*alpha + 0.5)
			}
		}
	}
	return nil
}

// clamp limits v to the range from 0 to 1, and replaces NaN with 0.
func clamp(v float64) float64 {
	if v > 0 {
		return min(v, 1)
	}
	return 0
}

func labToXYZ(l, a, b float64) channels {
	expand := func(v float64) float64 {
		if v > 6.0/29 {
			return v * v * v
		}
		return (v - 4.0/29) * 108 / 841
	}
	y := (l + 16) / 116
	return channels{0.9642 * expand(y+a/500), expand(y), 0.8249 * expand(y-b/200)}
}

// matrix holds three rows of three factors, followed by an offset for each row.
type matrix [12]float64

func (m *matrix) apply(v channels) (out channels) {
	for i := range 3 {
		out[i] = m[3*i]*v[0] + m[3*i+1]*v[1] + m[3*i+2]*v[2] + m[9+i]
	}
	return out
}

// curve maps the value of one channel, which must be from 0 to 1.
type curve func(float64) float64

// curves returns a step that applies a curve from next to each of the first n channels.
func curves(n int, next func() curve) func(channels) channels {
	list := make([]curve, n)
	for i := range list {
		list[i] = next()
	}
	return func(v channels) channels {
		for i, f := range list {
			v[i] = f(clamp(v[i]))
		}
		return v
	}
}

// samples is a table of at least two numbers, each of which is one or two bytes wide.
type samples struct {
	data  []byte
	width int
}

func (s samples) at(i int) float64 {
	if s.width == 1 {
		return float64(s.data[i]) / 255
	}
	return float64(binary.BigEndian.Uint16(s.data[2*i:])) / 65535
}

func (s samples) interpolate(v float64) float64 {
	i, fraction := locate(v, len(s.data)/s.width)
	return s.at(i)*(1-fraction) + s.at(i+1)*fraction
}

// locate returns the position of v among the intervals between n evenly spaced points.
func locate(v float64, n int) (interval int, fraction float64) {
	v = clamp(v) * float64(n-1)
	interval = min(int(v), n-2)
	return interval, v - float64(interval)
}

// tagReader parses the elements of a lookup table. Its results must not be used if failed is set.
type tagReader struct {
	data   []byte
	at     int64
	failed bool
}

// next returns the next n bytes. After the end of the tag, it returns enough zeros for any header.
func (r *tagReader) next(n int64) []byte {
	if r.at += n; r.at > int64(len(r.data)) {
		r.failed = true
		return make([]byte, 20)
	}
	return r.data[r.at-n : r.at]
}

func (r *tagReader) samples(n int64, width int) samples {
	r.failed = r.failed || n < 2 || width < 1 || width > 2
	return samples{r.next(n * int64(width)), width}
}

// numbers fills dst with fixed-point numbers.
func (r *tagReader) numbers(dst []float64) {
	for i := range dst {
		dst[i] = float64(int32(uint32At(r.next(4), 0))) / 65536 // #nosec G115 -- two's complement
	}
}

// grid reads a table with the given number of points for each input channel, and returns a step
// that interpolates linearly between them.
func (r *tagReader) grid(points []byte, width int) func(channels) channels {
	size := int64(3)
	for _, n := range points {
		size, r.failed = size*int64(n), r.failed || n < 2
	}
	table := r.samples(size, width)
	return func(v channels) (out channels) {
		var intervals [4]int
		var weights [4][2]float64
		for i, n := range points {
			intervals[i], weights[i][1] = locate(v[i], int(n))
			weights[i][0] = 1 - weights[i][1]
		}
		for corner := range 1 << len(points) {
			index, weight := 0, 1.0
			for i, n := range points {
				side := corner >> i & 1
				index, weight = index*int(n)+intervals[i]+side, weight*weights[i][side]
			}
			for i := 0; i < 3 && weight > 0; i++ {
				out[i] += weight * table.at(3*index+i)
			}
		}
		return out
	}
}

// optionalSteps reads a lutAToBType, whose header has the offset of each step, or zero.
func (r *tagReader) optionalSteps(inputs int) (t transform) {
	seek := func(field int) bool {
		r.at = uint32At(r.data, field)
		return r.at != 0
	}
	if seek(28) {
		t = append(t, curves(inputs, r.curve))
	}
	if seek(24) {
		header := r.next(20)
		t = append(t, r.grid(header[:inputs], int(header[16])))
	} else if inputs != 3 {
		r.failed = true
	}
	if seek(20) {
		t = append(t, curves(3, r.curve))
	}
	if seek(16) {
		var m matrix
		r.numbers(m[:])
		t = append(t, m.apply)
	}
	if seek(12) {
		t = append(t, curves(3, r.curve))
	}
	return t
}

// curve reads a curveType or a parametricCurveType (sections 10.6 and 10.18).
func (r *tagReader) curve() curve {
	r.at += -r.at & 3
	header, p := r.next(12), [7]float64{1, 1}
	count, kind := uint32At(header, 8), uint32At(header, 8)>>16
	switch {
	case hasPrefix(header, "para") && kind <= 4:
		r.numbers(p[:[]int{1, 3, 4, 5, 7}[kind]])
	case !hasPrefix(header, "curv"):
		r.failed = true
	case count == 1:
		p[0] = float64(binary.BigEndian.Uint16(r.next(2))) / 256
	case count > 1:
		return r.samples(count, 2).interpolate
	}
	gamma, a, b, c, d, e, f := p[0], p[1], p[2], p[3], p[4], p[5], p[6]
	if kind == 2 {
		e = c
	}
	return func(v float64) float64 {
		if v < d {
			return c*v + f
		}
		return math.Pow(max(0, a*v+b), gamma) + e
	}
}
