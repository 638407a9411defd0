const server = require("node:http").createServer((request, response) => response.end("hello\n"));
server.listen(process.env.PORT_HTTP);
process.on("SIGTERM", () => server.close());
