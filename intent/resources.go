package intent

func (r Resources) check(f field) {
	f.at("cpu").checkCores(r.CPU)
	f.at("cpu_limit").checkCores(r.CPULimit)
	f.at("memory").checkMemory(r.Memory)
	f.at("memory_limit").checkMemory(r.MemoryLimit)
	if r.CPULimit > 0 && r.CPULimit < r.CPU {
		f.at("cpu_limit").fail("%v is less than the %v that resources.cpu reserves; raise it, or leave it out", r.CPULimit, r.CPU)
	}
	if r.MemoryLimit > 0 && r.MemoryLimit < r.Memory {
		f.at("memory_limit").fail("%v is less than the %v that resources.memory reserves; raise it, or leave it out", r.MemoryLimit, r.Memory)
	}
}

func (f field) checkCores(n float64) {
	if !(n >= 0 && n <= 4096) { // also refuses NaN
		f.fail("%v is not a number of cores from 0 to 4096", n)
	}
}

func (f field) checkMemory(size Bytes) {
	if size != 0 && size < MiB {
		f.fail("%v is less than 1MiB; write a unit, as in 256MiB", size)
	}
}
