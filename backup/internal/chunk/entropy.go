package chunk

import "math"

const (
	sampleBlock = 256  // bytes in one sample
	sampleMax   = 4096 // bytes in all samples
)

var log2 [sampleMax + 1]float64

func init() {
	for i := 1; i < len(log2); i++ {
		log2[i] = math.Log2(float64(i))
	}
}

// Incompressible reports whether data is probably incompressible, judging by the entropy of 16 samples.
func Incompressible(data []byte) bool {
	if len(data) < sampleBlock {
		return false
	}

	var count [256]uint16
	n := 0
	step := max(len(data)/(sampleMax/sampleBlock), sampleBlock)
	for off := 0; off+sampleBlock <= len(data) && n < sampleMax; off += step {
		for _, b := range data[off : off+sampleBlock] {
			count[b]++
		}
		n += sampleBlock
	}

	// This is Shannon's entropy in bits per byte, rearranged so that it needs only logarithms of whole numbers.
	sum := 0.0
	for _, c := range count {
		if c > 0 {
			sum += float64(c) * log2[c]
		}
	}
	entropy := log2[n] - sum/float64(n)

	// In a sample of n random bytes, the measured entropy is only about 8 - 184/n bits (Miller's bias). Accept
	// slightly less.
	return entropy > 8-230/float64(n)-0.1
}
