# frozen_string_literal: true

# Sidekiq: a producer, or the jobs of `sidekiq -r`. It reads REDIS_URL by itself.

require "sidekiq"
require "sidekiq/api"

# The default polls for scheduled jobs every five seconds, after a pause of ten or more.
Sidekiq.options[:poll_interval_average] = 1

# @param line [String] see tests/it/applications.rs
def record(line)
  File.write("journal", "#{line}\n", mode: "a")
end

class RecordJob
  include Sidekiq::Worker

  # @param number [Integer]
  def perform(number)
    record("done #{number}")
  end
end

if $PROGRAM_NAME == __FILE__
  $stdin.each_line do |line|
    number = Integer(line)
    RecordJob.perform_async(number)
    record("acknowledged #{number}")
  rescue Redis::BaseError => e
    record("failed #{number} #{e.inspect}")
  end
  # A scheduled job goes through a sorted set and a script.
  RecordJob.perform_in(1, -21)
  sleep 0.1 until File.read("journal").include?("done -21\n")
  # The worker's heartbeat, as the dashboard reads it.
  sleep 0.1 until Sidekiq::Stats.new.processes_size.positive?
end
