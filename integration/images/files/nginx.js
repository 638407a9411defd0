import fs from 'fs';

function read(path) {
	try {
		return fs.readFileSync(path, 'utf8');
	} catch (missing) {
		return '';
	}
}

function serve(request) {
	fs.appendFileSync('/data/hits', '.');
	request.return(200, JSON.stringify({
		uid: Number(read('/proc/self/status').match(/Uid:\s+(\d+)/)[1]),
		hits: read('/data/hits').length,
		version: read('/version'),
	}));
}

export default { serve };
