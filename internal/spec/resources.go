package spec

import "github.com/ganglion-mesh/ganglion/intent"

// MaxCPU returns the cores that a copy may use; 0: no limit.
func MaxCPU(r intent.Resources) float64 { return max(r.CPU, r.CPULimit) }

// MaxMemory returns the memory that a copy may use; 0: no limit.
func MaxMemory(r intent.Resources) intent.Bytes { return max(r.Memory, r.MemoryLimit) }
