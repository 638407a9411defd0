// The app of servers_test.go.
const fs = require("fs"), http = require("http"), timers = require("timers/promises"), zlib = require("zlib");

http.createServer(async (req, res) => {
  fs.appendFileSync(process.env.RUNS, (req.headers.run ?? "") + "\n");
  if (req.headers.do == "refuse") return res.writeHead(403).end("no");
  await timers.setTimeout(1000 * (req.headers.sleep ?? 0));
  if (req.headers.do == "stream") {
    for (let i = 0; i < 100; i++) res.write("x".repeat(10000));
    return res.end();
  }
  const pieces = [];
  req.on("data", piece => pieces.push(piece)).on("end", () => {
    const body = Buffer.concat(pieces), crc = zlib.gzipSync(body, { level: 0 }).subarray(-8).readUInt32LE(); // Node 18 lacks zlib.crc32
    res.end([req.method, req.url, (req.headers.cookie ?? "").length, body.length, crc].join(" "));
  });
}).listen({ port: process.env.PORT_HTTP, backlog: 4 });
