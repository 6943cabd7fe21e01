package thumbnail

import (
	"image"
	"image/draw"
)

// scale reduces an area of src to the size out, which must not exceed the area, and applies an
// orientation. Parts of the area that are outside src are transparent.
//
// Each output pixel is the average of the source pixels that it covers, weighted by coverage and
// with premultiplied alpha. Unlike the kernels of golang.org/x/image/draw, which need 32 bytes for
// each output column of each source row, scale buffers only one row and can be interrupted.
func scale(src image.Image, area image.Rectangle, out image.Point, o orientation, p *pacer) (*image.RGBA, error) {
	size := out
	if o.transpose {
		size.X, size.Y = size.Y, size.X
	}
	dst := image.NewRGBA(image.Rectangle{Max: size})
	row := image.NewRGBA(image.Rect(0, 0, area.Dx(), 1))
	narrowed := make([]int64, 4*out.X)
	sums := make([]int64, 4*out.X)
	total := int64(area.Dx()) * int64(area.Dy())

	// To keep the weights integral, a source row is out.Y units high, and an output row area.Dy().
	y, missing := 0, area.Dy()
	for sourceY := area.Min.Y; sourceY < area.Max.Y; sourceY++ {
		if err := p.pace(); err != nil {
			return nil, err
		}
		clear(row.Pix)
		draw.Draw(row, row.Rect, src, image.Pt(area.Min.X, sourceY), draw.Src)
		narrow(narrowed, row.Pix)
		weight := min(out.Y, missing)
		for i, v := range narrowed {
			sums[i] += v * int64(weight)
		}
		missing -= weight
		if missing > 0 {
			continue
		}
		for x := range out.X {
			pixel := dst.Pix[dst.PixOffset(o.apply(x, y, out)):]
			for i, sum := range sums[4*x : 4*x+4] {
				pixel[i] = uint8((sum + total/2) / total) // #nosec G115 -- an average of bytes
			}
		}
		rest := out.Y - weight // the part of the source row that belongs to the next output row
		for i, v := range narrowed {
			sums[i] = v * int64(rest)
		}
		y, missing = y+1, area.Dy()-rest
	}
	return dst, nil
}

// narrow sets each pixel of dst to the weighted sum of the RGBA pixels of src that it covers. The
// weights of one sum add up to the number of pixels in src.
func narrow(dst []int64, src []byte) {
	from := int64(len(src) / 4)
	to := int64(len(dst) / 4)
	var r, g, b, a int64
	for missing := from; len(src) >= 4; src = src[4:] {
		sr := int64(src[0])
		sg := int64(src[1])
		sb := int64(src[2])
		sa := int64(src[3])
		weight := min(to, missing)
		r += sr * weight
		g += sg * weight
		b += sb * weight
		a += sa * weight
		missing -= weight
		if missing == 0 {
			dst[0] = r
			dst[1] = g
			dst[2] = b
			dst[3] = a
			rest := to - weight
			r = sr * rest
			g = sg * rest
			b = sb * rest
			a = sa * rest
			dst, missing = dst[4:], from-rest
		}
	}
}
