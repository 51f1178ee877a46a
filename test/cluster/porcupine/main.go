// Command check-history asks Porcupine whether the history of one entry is that of a compare-and-set register.
//
// It reads a JSON array of calls from standard input, and prints Ok, Illegal, or Unknown if the search took too long.
// For an illegal history it writes Porcupine's visualization to the file that its argument names.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

const searchTimeout = 10 * time.Second

// A call replaces From by To. The empty string stands for an absent record, or a free claim.
type call struct {
	Client   int
	BeginUs  int64
	EndUs    int64
	From     string
	To       string
	Rejected bool
	// Fence is that of a successful acquisition, and otherwise 0.
	Fence int
}

type register struct {
	Value string
	Fence int
}

func (r register) step(c call) (bool, register) {
	switch {
	case c.Rejected:
		return r.Value != c.From, r
	case c.Fence == 0:
		return r.Value == c.From, register{c.To, r.Fence}
	default:
		return r.Value == c.From && c.Fence == r.Fence+1, register{c.To, c.Fence}
	}
}

var model = porcupine.Model{
	Init: func() any { return register{} },
	Step: func(state, input, _ any) (bool, any) { return state.(register).step(input.(call)) },
	DescribeOperation: func(input, _ any) string {
		c := input.(call)
		if c.Rejected {
			return fmt.Sprintf("not %q", c.From)
		}
		return fmt.Sprintf("%q to %q", c.From, c.To)
	},
}

func main() {
	var calls []call
	decoder := json.NewDecoder(os.Stdin)
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&calls); err != nil {
		log.Fatal(err)
	}
	history := make([]porcupine.Operation, len(calls))
	for i, c := range calls {
		history[i] = porcupine.Operation{ClientId: c.Client, Input: c, Call: c.BeginUs, Return: c.EndUs}
	}
	result, info := porcupine.CheckOperationsVerbose(model, history, searchTimeout)
	if result == porcupine.Illegal {
		if err := porcupine.VisualizePath(model, info, os.Args[1]); err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println(result)
}
