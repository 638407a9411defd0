# The app of servers_test.go.
require "zlib"

run(lambda do |env|
  File.write(ENV["RUNS"], "#{env["HTTP_RUN"]}\n", mode: "a")
  next [403, {}, ["no"]] if env["HTTP_DO"] == "refuse"
  sleep env["HTTP_SLEEP"].to_i
  next [200, {}, (["x" * 10_000] * 100).each] if env["HTTP_DO"] == "stream"
  body = env["rack.input"].read
  [200, {}, [[env["REQUEST_METHOD"], env["REQUEST_URI"], env["HTTP_COOKIE"].to_s.size, body.bytesize, Zlib.crc32(body)].join(" ")]]
end)
