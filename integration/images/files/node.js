// Installs no signal handler, so as process 1 it ignores SIGTERM.
const fs = require('node:fs');
const os = require('node:os');
const { lookup } = require('node:dns/promises');
const { createServer } = require('node:http');

async function answer() {
	const localhost = await lookup('localhost').then((found) => found.address, (error) => error.code);
	fs.writeFileSync(`${os.tmpdir()}/probe`, '');
	fs.appendFileSync('hits', '.');
	return JSON.stringify({
		uid: process.getuid(),
		hits: fs.readFileSync('hits').length,
		version: fs.existsSync('/version') ? fs.readFileSync('/version', 'utf8') : '',
		facts: { user: os.userInfo().username, home: os.homedir(), localhost },
	});
}

createServer(async (request, response) => {
	try {
		response.end(request.url === '/health' ? '' : await answer());
	} catch (error) {
		response.writeHead(500).end(String(error));
	}
}).listen(process.env.PORT ?? 3000);
