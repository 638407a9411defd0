package top

import (
	"strings"

	"github.com/charmbracelet/x/ansi"

	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

const maxPagerLines = 2000

// pager shows a text that may grow. It wraps long lines, and scrolls by whole lines of the text.
type pager struct {
	title     string
	lines     []string
	first     int  // index of the top visible line; ignored while the pager follows the end
	followEnd bool // the pager stays at the end as lines are added
}

// pagerLines is a message with more lines for a pager. It names the pager, because lines may still arrive for a closed one.
type pagerLines struct {
	to    *pager
	lines []string
}

func (p *pager) add(lines []string) {
	p.lines = append(p.lines, lines...)
	extra := max(0, len(p.lines)-maxPagerLines)
	p.lines, p.first = p.lines[extra:], max(0, p.first-extra)
}

// firstLineOfLastPage returns the index of the top line when the pager is scrolled to the end.
func (p *pager) firstLineOfLastPage(width, height int) int {
	for i := len(p.lines) - 1; i >= 0; i-- {
		if height -= len(wrap(p.lines[i], width)); height < 0 {
			return min(i+1, len(p.lines)-1)
		}
	}
	return 0
}

func (p *pager) scroll(by, width, height int) {
	last := p.firstLineOfLastPage(width, height)
	if p.followEnd {
		p.first = last
	}
	p.first = min(max(p.first+by, 0), last)
	p.followEnd = p.first == last
}

func (p *pager) view(width, height int) (rows []string) {
	first := p.first
	if p.followEnd {
		first = p.firstLineOfLastPage(width, height)
	}
	for _, line := range p.lines[first:] {
		if rows = append(rows, wrap(line, width)...); len(rows) >= height {
			return rows[:height]
		}
	}
	return rows
}

func wrap(text string, width int) []string {
	return strings.Split(ansi.Wrap(phrase.Printable(text), width, ""), "\n")
}
