//go:build linux

package transfer

import (
	"math/rand/v2"
	"testing"
)

// The model has one entry for each unit of a file: its shift on the disk, or 0 for a hole.
func TestTouchedBlocksMatchAModelOfEachUnit(t *testing.T) {
	const unit, units = blockSize / 2, 2*chunkBlocks + 40
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 0))
		drawMap := func() (list extents, model [units]int64) {
			for at := int64(0); at < units; {
				end, shift := min(at+1+rng.Int64N(60), units), []int64{0, 7, 7, 7, 7, 20}[rng.IntN(6)]
				if shift != 0 {
					list = append(list, extent{span{at * unit, end * unit}, shift * unit})
				}
				for ; at < end; at++ {
					model[at] = shift
				}
			}
			return list, model
		}
		first, firstModel := drawMap()
		last, lastModel := drawMap()

		var written spans
		writtenModel := map[int64]bool{}
		for range 3 {
			var more []span
			for range rng.IntN(12) {
				at, n := rng.Int64N(units), 1+rng.Int64N(9)
				more = append(more, span{at * unit, (at + n) * unit})
				for i := range n {
					writtenModel[at+i] = true
				}
			}
			written = written.union(more)
		}

		size := units - rng.Int64N(60)
		touched := first.intersect(last, size*unit).without(written).gaps()
		isTouched := func(i int64) bool {
			return i >= size || firstModel[i] == 0 || firstModel[i] != lastModel[i] || writtenModel[i+firstModel[i]]
		}
		for block := range int64(2 * chunkBlocks) {
			if got, want := touched.blocksOf(block / chunkBlocks)[block%chunkBlocks], isTouched(2*block) || isTouched(2*block+1); got != want {
				t.Fatalf("seed %d: block %d is touched: %v, want %v", seed, block, got, want)
			}
		}
	}
}
